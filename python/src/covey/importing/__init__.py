"""Converts Python model objects into verified model versions."""
