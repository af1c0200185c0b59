"""The mixed soak test: ingestion, serving and all maintenance at once, on three regions."""
