"""Delta and Iceberg tables written by the official libraries, and the property test that follows them.

The libraries run in their own environment. `worker` calls the modules that import them.
"""
