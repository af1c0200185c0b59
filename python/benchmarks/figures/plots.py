"""Draws the load curves of docs/benchmarks/serving.md as SVG. Like the tables, it needs no packages."""

from __future__ import annotations

import math
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from .results import Result

FILE = "docs/benchmarks/load.svg"
LOADS = (0.5, 1, 1.5, 2, 3, 5)
WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM = 720, 360, 60, 570, 20, 310
SHARE_STEP = 0.25


class Curve(NamedTuple):
    """A line, and where its values are recorded."""

    label: str
    benchmark: str
    key: str
    color: str
    dashes: str


CURVES = (
    Curve("Covey, HTTP", "load-curves", "curves.native_http_rows100_nodes1", "#0072b2", "none"),
    Curve("Covey, gRPC", "load-curves", "curves.native_grpc_rows100_nodes1", "#0072b2", "6 4"),
    Curve("MLServer, HTTP", "load-mlserver-http", "mlserver.http_rows100", "#d55e00", "none"),
    Curve("MLServer, gRPC", "load-mlserver-grpc", "mlserver.grpc_rows100", "#d55e00", "6 4"),
)


def outdated_plots(root: Path, results: Mapping[str, Result]) -> dict[Path, str]:
    """The new text of the plot, if it differs from the results. Without results, an earlier one stays."""
    shares = {each: _shares(each, results[each.benchmark]) for each in CURVES if each.benchmark in results}
    file, text = root / FILE, _draw(shares)
    return {} if file.exists() and (not shares or file.read_text() == text) else {file: text}


def _shares(curve: Curve, result: Result) -> list[float]:
    names = (f"x{load:g}".replace(".", "_") for load in LOADS)
    return [result.values[f"{curve.key}.{name}.goodput_share"] for name in names]


def _draw(shares: Mapping[Curve, list[float]]) -> str:
    steps = math.ceil(max([1, *map(max, shares.values())]) / SHARE_STEP)

    def x(load: float) -> int:
        return round(LEFT + (RIGHT - LEFT) * load / LOADS[-1])

    def y(share: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * share / (steps * SHARE_STEP))

    parts = [f'<rect width="{WIDTH}" height="{HEIGHT}" fill="white"/>']
    for share in (step * SHARE_STEP for step in range(steps + 1)):
        parts.append(f'<path d="M{LEFT} {y(share)}H{RIGHT}" stroke="#ddd"/>')
        parts.append(_text(LEFT - 6, y(share) + 4, f"{share:g}", "end"))
    parts += [_text(x(load), BOTTOM + 18, f"{load:g}") for load in LOADS]
    parts.append(_text((LEFT + RIGHT) // 2, HEIGHT - 10, "Offered load / capacity"))
    title = _text(-(TOP + BOTTOM) // 2, 16, "Timely responses / capacity")
    parts.append(f'<g transform="rotate(-90)">{title}</g>')
    for number, (curve, values) in enumerate(shares.items(), start=1):
        style = f'fill="none" stroke="{curve.color}" stroke-width="2" stroke-dasharray="{curve.dashes}"'
        points = " ".join(f"{x(load)},{y(share)}" for load, share in zip(LOADS, values, strict=True))
        parts.append(f'<polyline points="{points}" {style}/>')
        parts.append(f'<path d="M{RIGHT + 12} {TOP + 20 * number}h24" {style}/>')
        parts.append(_text(RIGHT + 42, TOP + 20 * number + 4, curve.label, "start"))
    if not shares:
        parts.append(_text((LEFT + RIGHT) // 2, y(0.6), "No result has been recorded."))
    attributes = f'viewBox="0 0 {WIDTH} {HEIGHT}" font-family="sans-serif" font-size="12"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {attributes}>', *parts, "</svg>\n"])


def _text(x: int, y: int, text: str, anchor: str = "middle") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}">{text}</text>'
