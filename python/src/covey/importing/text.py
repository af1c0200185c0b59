"""Text embedding models. They are pickled with their files, so nodes need no access to a model hub."""

from __future__ import annotations

import os
import re
import tempfile
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Literal

import numpy as np

from ..errors import InvalidError
from .predictor import is_from
from .results import Matrix

INPUT = "text"
# The limit of a stored string, so that every text that is served can also be in a training set.
TEXT_BYTES_MAX = 64 << 10
# The number of example texts that are embedded for the drift reference.
REFERENCE_ROWS_MAX = 500
# Texts on which tokenizers and truncation are likely to differ.
PROBES = (
    "Where is my order?",
    "The card was declined twice, although the account has $1,250.00.",
    "  UPPER case,\ttabs\nand line breaks  ",
    "Où est ma commande ? 注文はどこですか 🙂",
    "[SEP] <s> [MASK]",
    " ",
    "a",
    " ".join(f"item {number}" for number in range(400)),
)

_BATCH_ROWS = 32
_HUB_NAME = re.compile(r"\w[\w.-]*/\w[\w.-]*", re.ASCII)
_MODEL_FILE = re.compile(r".*\.(json|ubj|txt|cbm|onnx|pkl|joblib|ya?ml)")
_SOURCE_HINT = "pass a directory, or a Hugging Face name such as sentence-transformers/all-MiniLM-L6-v2"


class Encoder(ABC):
    """A model that maps a string to a vector."""

    # The top-level packages that loading it requires.
    packages: frozenset[str]
    # The number of components.
    dimension: int

    def predict(self, texts: Iterable[object]) -> Matrix:
        """Returns one vector per text. It is NaN for a missing text."""
        rows = list(texts)
        present = {row: text for row, text in enumerate(rows) if isinstance(text, str)}
        size = max((len(text.encode()) for text in present.values()), default=0)
        if size > TEXT_BYTES_MAX:
            raise ValueError(f"a text has {size} bytes; the limit is {TEXT_BYTES_MAX}")
        vectors = np.full((len(rows), self.dimension), np.nan)
        if present:
            vectors[list(present)] = self._embed(list(present.values()))
        return vectors

    @abstractmethod
    def _embed(self, texts: list[str]) -> Any:
        """Returns a matrix with one row per text."""


class SentenceEncoder(Encoder):
    """A `SentenceTransformer`, run by its own library."""

    packages = frozenset({"sentence_transformers", "transformers", "tokenizers", "torch"})

    def __init__(self, model: Any) -> None:
        self.model = model
        self.dimension = self._embed([""]).shape[1]

    def __reduce__(self) -> tuple[Any, ...]:
        with tempfile.TemporaryDirectory() as directory:
            self.model.save(directory, create_model_card=False)
            paths = [path for path in Path(directory).rglob("*") if path.is_file()]
            files = {path.relative_to(directory).as_posix(): path.read_bytes() for path in paths}
        return _restore, (files, self.model.max_seq_length, self.model.truncate_dim)

    def _embed(self, texts: list[str]) -> Any:
        return self.model.encode(texts, batch_size=_BATCH_ROWS, show_progress_bar=False)


def _restore(files: Mapping[str, bytes], max_tokens: int, dimension: int | None) -> SentenceEncoder:
    from sentence_transformers import SentenceTransformer

    with tempfile.TemporaryDirectory() as directory:
        for name, data in files.items():
            path = Path(directory, name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
        model = SentenceTransformer(directory, device="cpu", local_files_only=True, truncate_dim=dimension)
    model.max_seq_length = max_tokens
    return SentenceEncoder(model)


class OnnxEncoder(Encoder):
    """The ONNX export of a text embedding model, for `Client.log_model`. It does not need PyTorch.

    It requires `onnxruntime` and `tokenizers`, and `huggingface_hub` for a name. An export does
    not record how the original pools, normalizes and truncates, so take those settings from its model card.

    Args:
        source: A directory or a Hugging Face name, with `tokenizer.json` and the ONNX file.
        pooling: `mean` averages the token embeddings, and `cls` takes the first.
        normalize: Whether vectors are scaled to length 1.
        max_tokens: Longer texts are truncated to this many tokens, including special tokens.
        file: The path of the ONNX file within the source.
    """

    packages = frozenset({"onnxruntime", "tokenizers"})

    def __init__(
        self,
        source: str | os.PathLike[str],
        *,
        pooling: Literal["mean", "cls"],
        normalize: bool,
        max_tokens: int,
        file: str = "onnx/model.onnx",
    ) -> None:
        if pooling not in ("mean", "cls"):
            raise InvalidError(f"pooling: `{pooling}` is unknown", "use `mean` or `cls`")
        if not isinstance(max_tokens, int) or max_tokens < 3:
            raise InvalidError(f"max_tokens: {max_tokens!r} is out of range", "pass an integer of at least 3")
        try:
            graph, tokenizer = _read(source, file), _read(source, "tokenizer.json").decode()
            self.__setstate__((graph, tokenizer, pooling, normalize, max_tokens))
        except Exception as error:
            raise _load_error(source, error, "onnxruntime tokenizers huggingface_hub") from error

    def __getstate__(self) -> tuple[bytes, str, str, bool, int]:
        return self._state

    def __setstate__(self, state: tuple[bytes, str, str, bool, int]) -> None:
        import onnxruntime

        self._state = state
        graph, definition, self._pooling, self._normalize, max_tokens = state
        self._tokenizer = _tokenizer(definition, max_tokens)
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads, options.log_severity_level = 1, 4
        self._session = onnxruntime.InferenceSession(graph, options, providers=["CPUExecutionProvider"])
        # Fails now if the graph has fewer positions than `max_tokens`.
        self.dimension = self._embed(["a " * max_tokens]).shape[1]

    def _embed(self, texts: list[str]) -> Any:
        encodings = [self._tokenizer.encode(text) for text in texts]
        # Only texts of equal length share a call, so no CPU time is spent on padding.
        by_length: dict[int, list[int]] = defaultdict(list)
        for row, encoding in enumerate(encodings):
            by_length[len(encoding.ids)].append(row)
        vectors: dict[int, Any] = {}
        for rows in by_length.values():
            for start in range(0, len(rows), _BATCH_ROWS):
                batch = rows[start : start + _BATCH_ROWS]
                vectors.update(zip(batch, self._run([encodings[row] for row in batch]), strict=True))
        return np.array([vectors[row] for row in range(len(texts))])

    def _run(self, encodings: list[Any]) -> Any:
        ids = np.array([each.ids for each in encodings], dtype=np.int64)
        types = np.array([each.type_ids for each in encodings], dtype=np.int64)
        known = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": types}
        feed = {each.name: known[each.name] for each in self._session.get_inputs()}
        tokens = self._session.run(None, feed)[0]
        if tokens.ndim != 3:
            raise ValueError(f"the first output has shape {tokens.shape}, not one embedding per token")
        pooled = tokens.mean(axis=1) if self._pooling == "mean" else tokens[:, 0]
        return (
            pooled / np.linalg.norm(pooled, axis=1, keepdims=True).clip(1e-12) if self._normalize else pooled
        )


def _tokenizer(definition: str, max_tokens: int) -> Any:
    """Loads a `tokenizer.json`, and replaces its padding and truncation."""
    import tokenizers

    library: Any = tokenizers
    tokenizer = library.Tokenizer.from_str(definition)
    # Version 1.0 has another interface, but `transformers` still requires an earlier one.
    if hasattr(tokenizer, "compile"):
        tokenizer.padding, tokenizer.truncation = None, library.Truncation(max_length=max_tokens)
        return tokenizer.compile()
    tokenizer.no_padding()
    tokenizer.enable_truncation(max_tokens)
    return tokenizer


def resolve(model: Any) -> Any:
    """Wraps a `SentenceTransformer`, its name or its directory. Other models are returned unchanged."""
    if is_from(model, "sentence_transformers") and hasattr(model, "encode"):
        return SentenceEncoder(model)
    if not isinstance(model, (str, os.PathLike)):
        return model
    source = os.fspath(model)
    is_name = isinstance(model, str) and _HUB_NAME.fullmatch(source) and not _MODEL_FILE.fullmatch(source)
    if not Path(source, "modules.json").is_file() and (not is_name or Path(source).exists()):
        return model
    try:
        from sentence_transformers import SentenceTransformer

        return SentenceEncoder(SentenceTransformer(source, device="cpu"))
    except Exception as error:
        raise _load_error(source, error, "sentence-transformers") from error


def _read(source: str | os.PathLike[str], name: str) -> bytes:
    if not isinstance(source, str) or Path(source).exists() or not _HUB_NAME.fullmatch(source):
        return Path(source, name).read_bytes()
    from huggingface_hub import hf_hub_download

    return Path(hf_hub_download(source, name)).read_bytes()


def _load_error(source: str | os.PathLike[str], error: Exception, packages: str) -> InvalidError:
    reason = f"model: `{os.fspath(source)}` cannot be loaded: {type(error).__name__}: {error}"
    return InvalidError(reason, f"pip install {packages}" if isinstance(error, ImportError) else _SOURCE_HINT)
