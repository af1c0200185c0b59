"""Object stores on loopback, for `cloud_stores.py`."""
