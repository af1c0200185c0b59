"""Checks client certificates."""

from __future__ import annotations

import contextlib
import ssl
from pathlib import Path


def is_usable(certificate: tuple[Path, Path], ca: Path) -> bool:
    """Whether a certificate and its key are readable, unexpired and signed by the CA."""
    # The standard library verifies a certificate only in a handshake, so one runs in memory.
    client, server = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client.check_hostname = False
    client.verify_mode, server.verify_mode = ssl.CERT_NONE, ssl.CERT_REQUIRED
    server.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        server.load_verify_locations(ca)
        for context in (client, server):
            context.load_cert_chain(*certificate, password="")
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        sender, verifier = client.wrap_bio(down, up), server.wrap_bio(up, down, server_side=True)
        for side in (sender, verifier) * 2:
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
        verifier.do_handshake()
    except OSError:
        return False
    return True
