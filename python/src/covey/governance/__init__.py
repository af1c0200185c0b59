"""The audit log, object ownership and the erasure of personal data.

`audit` shows who changed an object. `owners` lists and transfers the objects that run with a user's
permissions. `erasure` removes entities and reports what remains, and `suppression` exports the list that
keeps their rows from returning. Roles and role bindings are in `covey.definitions`.

    client.erase({"card_id": ["c1"]}, dry_run=True)
    client.audit("view/cards", by="ci")
"""
