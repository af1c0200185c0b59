"""Presents results in terminals and notebooks.

`records` turns API messages into dictionaries of Python values, `display` formats values as text or HTML,
and `progress` draws the progress line of a long operation. Names and messages may come from other users, so
`display` escapes control characters and HTML.

    display.cell_text({"auc": 0.91234567})  # "auc=0.912346"
"""
