"""Features as expressions: a layer over ordinary definitions and stored streams.

    payments = client.events("payments", frame, id="payment_id", time="ts")
    data = payments.training_set([payments.by("card_id").count("1h")], label="fraud")
    endpoint = data.train().deploy()

Expressions are immutable values, and building one sends no request. `compiler` turns them into views and a
feature service, which `declaring` merges into the catalog. All state is in the cluster. `names` derives the
stored names, and `user_names` recovers the user's from the definitions, for errors, reports and exports.
"""
