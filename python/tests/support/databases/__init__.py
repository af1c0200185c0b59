"""Real databases and ADBC drivers for tests."""
