"""Runs Debezium against PostgreSQL, and compares a view with the table that it follows."""
