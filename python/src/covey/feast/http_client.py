"""Reads features from nodes through the HTTP API that is compatible with Feast's feature server.

This API needs no feature service and reports the age of every value.
"""

from __future__ import annotations

import json
from typing import Any

import grpc
import requests
from requests.adapters import HTTPAdapter
from urllib3.util.retry import Retry

from .. import errors
from ..transport.access import Access
from ..transport.retry import metadata

# The retry limit for an overloaded node. The node specifies the delay.
_RETRIES = 3
_STATUSES = {
    400: grpc.StatusCode.INVALID_ARGUMENT,
    401: grpc.StatusCode.UNAUTHENTICATED,
    403: grpc.StatusCode.PERMISSION_DENIED,
    404: grpc.StatusCode.NOT_FOUND,
    501: grpc.StatusCode.UNIMPLEMENTED,
    503: grpc.StatusCode.UNAVAILABLE,
}


class HttpClient:
    """Thread-safe connections to a cluster's nodes."""

    def __init__(self, access: Access) -> None:
        self._access = access
        # Try the node that last responded first.
        self._node = 0
        self._session = requests.Session()
        # Bypass HTTP proxies, which cannot route to the cluster.
        self._session.trust_env = False
        if access.ca is not None:
            self._session.verify = str(access.ca)
        if access.certificate is not None:
            self._session.cert = (str(access.certificate[0]), str(access.certificate[1]))
        retries = Retry(
            total=_RETRIES,
            connect=0,
            read=0,
            status_forcelist=[503],
            allowed_methods=None,
            backoff_factor=0.1,
            raise_on_status=False,
        )
        for scheme in ("http://", "https://"):
            self._session.mount(scheme, HTTPAdapter(max_retries=retries, pool_maxsize=32))

    def features(self, entities: dict[str, list[Any]], references: list[str]) -> dict[str, Any]:
        """Fetches features, named `view:feature`, for the given entities."""
        request: dict[str, Any] = {
            "entities": entities,
            "features": references,
            "full_feature_names": True,
            "include_future": True,
        }
        endpoints = self._access.endpoints
        last_error: Exception | None = None
        for offset in range(len(endpoints)):
            node = (self._node + offset) % len(endpoints)
            try:
                response = self._session.post(
                    f"{endpoints[node]}/get-online-features",
                    json=request,
                    headers=dict(metadata(self._access)),
                    timeout=self._access.timeout,
                )
            except requests.RequestException as error:
                last_error = error
                continue
            self._node = node
            if response.ok:
                body: dict[str, Any] = response.json()
                return body
            raise _response_error(response)
        reason = f"no node is reachable at {', '.join(endpoints)}: {last_error}"
        raise errors.UnavailableError(reason, "see `covey status`, and the endpoint in feature_store.yaml")

    def close(self) -> None:
        """Closes the connections."""
        self._session.close()


def _response_error(response: requests.Response) -> errors.Error:
    """Converts an error response, whose reason is JSON nested in JSON, to an exception."""
    try:
        detail = response.json()
        detail = json.loads(detail) if isinstance(detail, str) else detail
        reason = detail.get("message") or detail.get("error") or response.text
    except (ValueError, AttributeError):
        reason = response.text
    return errors.from_status(_STATUSES.get(response.status_code, grpc.StatusCode.UNKNOWN), reason, "")
