"""The worker process in which a node runs Python models."""
