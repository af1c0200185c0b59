"""Model versions, their aliases and their files.

`models` registers a model object as a version: `covey.importing` converts it, `artifacts` uploads the files
in chunks, and the server verifies the predictions. An alias names one version, and deployments that follow
it switch when `aliases` moves it. `versions` and `reports` describe a version and its evaluation.

    client.log_model(model, name="fraud", example=rows)
    client.set_alias("fraud", "champion", 2)
"""
