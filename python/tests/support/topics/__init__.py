"""Brokers, a schema registry and a node for the Kafka tests."""
