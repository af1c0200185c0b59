"""The part of HPACK (RFC 7541) that a gRPC client needs if it allows the server no dynamic table."""

from __future__ import annotations

from functools import lru_cache

FIRST_DYNAMIC_INDEX = 62
# The Huffman codes of five and six bits, and the lowercase letters of seven: (bits, first code, symbols).
_RUNS = ((5, 0x00, "012aceiost"), (6, 0x14, " %-./3456789=A_bdfghlmnpru"), (7, 0x74, "jkqvwxyz"))
_SYMBOLS = {
    f"{first + offset:0{bits}b}": symbol for bits, first, run in _RUNS for offset, symbol in enumerate(run)
}


def literal(name: str, value: str, *, is_indexed: bool) -> bytes:
    """A field whose name and value are shorter than 127 bytes."""
    return b"%c%c%s%c%s" % (0x40 if is_indexed else 0, len(name), name.encode(), len(value), value.encode())


def fields(block: bytes) -> dict[str, bytes]:
    """The fields with literal names. Their values are still encoded; `text` decodes one."""
    found, position = {}, 0
    while position < len(block):
        first = block[position]
        if first & 0x80 or first & 0xE0 == 0x20:
            # A field of the static table, or the dynamic table's size.
            _, position = _integer(block, position, 0x7F if first & 0x80 else 0x1F)
            continue
        index, position = _integer(block, position, 0x3F if first & 0x40 else 0x0F)
        if index:
            _, position = _string(block, position)
        else:
            name, position = _string(block, position)
            found[text(name)], position = _string(block, position)
    return found


@lru_cache(maxsize=4_096)
def text(encoded: bytes) -> str:
    """Decodes a string, up to the first symbol that is in no field name or number."""
    _, start = _integer(encoded, 0, 0x7F)
    if not encoded[0] & 0x80:
        return encoded[start:].decode("latin-1")
    decoded, code = "", ""
    for bit in "".join(f"{byte:08b}" for byte in encoded[start:]):
        code += bit
        if code in _SYMBOLS:
            decoded += _SYMBOLS[code]
            code = ""
    return decoded


def _integer(block: bytes, position: int, mask: int) -> tuple[int, int]:
    value, shift = block[position] & mask, 0
    has_more = value == mask
    while has_more:
        position += 1
        value += (block[position] & 0x7F) << shift
        shift += 7
        has_more = block[position] >= 0x80
    return value, position + 1


def _string(block: bytes, position: int) -> tuple[bytes, int]:
    length, start = _integer(block, position, 0x7F)
    return block[position : start + length], start + length
