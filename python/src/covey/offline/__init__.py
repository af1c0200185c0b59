"""Training sets, training, batch prediction and retraining pipelines.

This work runs as jobs on the cluster. The client uploads the input, submits a job and follows it
(`waiting`), through another node if necessary. `builds` submits without waiting, and `jobs` resumes waiting
or cancels. A training set or batch prediction is stored as Parquet files, which `outputs` streams, downloads
or exports.

    client.build_dataset("fraud", payments, service="fraud", label="fraud")
    client.train("fraud", algorithm="gradient_boosting", model="fraud", alias="champion")
"""
