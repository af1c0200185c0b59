"""Converts the caller's rows and arguments to the API's types.

`tables` turns data frames, arrays, mappings and records into an Arrow table with the original types, and
`columns` encodes it for a request. The nodes convert it to the declared column types (`conversion`), so that
all clients follow the same rules. `casts` does that locally where no node can: for local models and for
clusters below version 4. `conventions` attaches hints, such as the time zone, to a table.

    table = tables.to_table([{"card_id": "c1", "amount": 12.5}])
    tables.require_columns(table, ["card_id"])
"""
