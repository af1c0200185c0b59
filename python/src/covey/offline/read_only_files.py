"""An Arrow dataset over a fixed list of readable Parquet files."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, NoReturn

import pyarrow as pa
import pyarrow.dataset as ds
from pyarrow import fs


def dataset(sizes: dict[str, int], open_file: Callable[[str], pa.NativeFile]) -> ds.Dataset:
    """Returns a dataset with one fragment per file. Only the first file's footer is read now."""
    files = fs.PyFileSystem(ReadOnlyFiles(sizes, open_file))
    # Pre-buffering would hold all selected columns of a file in memory.
    options = ds.ParquetFragmentScanOptions(pre_buffer=False)
    parquet = ds.ParquetFileFormat(default_fragment_scan_options=options)
    fragments = [parquet.make_fragment(name, files, file_size=size) for name, size in sizes.items()]
    return StreamingDataset(fragments, fragments[0].physical_schema.remove_metadata(), parquet, files)


class StreamingDataset(ds.FileSystemDataset):  # type: ignore[misc]
    """A dataset whose `to_batches` keeps pace with its consumer."""

    def to_batches(self, *args: Any, **options: Any) -> Iterator[pa.RecordBatch]:
        """Scans without threads by default, because a threaded scan reads far ahead of a slow consumer."""
        options.setdefault("use_threads", False)
        batches: Iterator[pa.RecordBatch] = super().to_batches(*args, **options)
        return batches


class ReadOnlyFiles(fs.FileSystemHandler):  # type: ignore[misc]
    """A flat directory of files with known sizes."""

    def __init__(self, sizes: dict[str, int], open_file: Callable[[str], pa.NativeFile]) -> None:
        self._sizes = sizes
        self._open_file = open_file

    def get_type_name(self) -> str:
        """Returns the name of the file system."""
        return "covey"

    def normalize_path(self, path: str) -> str:
        """Returns the path unchanged."""
        return path

    def get_file_info(self, paths: list[str]) -> list[fs.FileInfo]:
        """Describes these files."""
        return [
            fs.FileInfo(path, fs.FileType.File, size=self._sizes[path])
            if path in self._sizes
            else fs.FileInfo(path, fs.FileType.NotFound)
            for path in paths
        ]

    def get_file_info_selector(self, _selector: fs.FileSelector) -> list[fs.FileInfo]:
        """Describes all files."""
        return self.get_file_info(list(self._sizes))

    def open_input_file(self, path: str) -> pa.NativeFile:
        """Opens a file for random access."""
        if path not in self._sizes:
            raise FileNotFoundError(path)
        return self._open_file(path)

    def _reject(self, *_arguments: object) -> NoReturn:
        raise PermissionError("the files of a training set or batch prediction are read-only")

    open_input_stream = open_input_file
    create_dir = delete_dir = delete_dir_contents = delete_root_dir_contents = delete_file = _reject
    move = copy_file = open_output_stream = open_append_stream = _reject
