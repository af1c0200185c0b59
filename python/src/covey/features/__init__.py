"""Writes rows to feature views and reads features online.

`store` has both paths. A push is split into requests by entity (`bulk`), numbered so that a repeated push
stores nothing twice (`duplicates`), and may replace a view atomically (`loads`). `freshness` remembers the
log positions of the client's writes, so that its reads see them. `sources` declares ingestion that the
cluster runs, and `dead_letters` handles rejected rows.

    client.push("card_payments", payments)
    client.features("fraud", {"card_id": ["c1"]}, as_of="2026-01-20")
"""
