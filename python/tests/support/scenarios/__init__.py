"""Definitions, data, steps and fixtures that several test files share, one module for each scenario."""
