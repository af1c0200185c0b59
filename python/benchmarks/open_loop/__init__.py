"""Predictions at a fixed rate: under overload, and alongside bulk work."""
