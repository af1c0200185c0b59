"""The README's expression API on a stored stream: from a file to a model, scoring, and live events."""
