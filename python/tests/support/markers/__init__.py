"""The marker test: recognizable values are planted in two projects, and must reach only permitted callers.

`project` plants each `marker`, `sweep` sends the requests of `calls` as every caller, and `content` decodes
the responses. `routes` reads the routes from the product. To cover a new route, add a `Request` to `calls`.
"""
