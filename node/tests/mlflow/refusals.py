"""Requests that the server must reject."""

from mlflow.exceptions import MlflowException


def refused(call, code, words):
    """Expects that the call fails with this error code, and with these words in its message."""
    try:
        call()
    except MlflowException as error:
        assert error.error_code == code and words in error.message, f"{error.error_code}: {error.message}"
    else:
        raise AssertionError(f"no {code} with: {words}")
