"""The ADBC drivers from PyPI, in an environment of their own."""

from __future__ import annotations

from pathlib import Path

from support.environments import cached

NAMES = ("postgresql", "sqlite")


def library(name: str) -> Path:
    """The shared library of a driver, which is installed on first use."""
    python = cached("adbc", [f"adbc-driver-{each}==1.13.0" for each in NAMES])
    return next(python.parents[1].glob(f"lib/*/site-packages/adbc_driver_{name}/libadbc_driver_{name}.so"))


def driver_flags() -> str:
    """The node options that allow both drivers."""
    return " ".join(f"--allow-driver {name}={library(name)}" for name in NAMES)
