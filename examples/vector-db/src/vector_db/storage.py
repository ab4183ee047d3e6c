"""A shared directory that stands for object storage with conditional writes."""

import contextlib
import os
import tempfile
import time
from pathlib import Path


class Storage:
    def __init__(self, root: Path) -> None:
        self._root = root
        self._staging = root / "staging"
        self._staging.mkdir(parents=True, exist_ok=True)

    def get(self, key: str) -> bytes:
        """Raises FileNotFoundError if there is no such object."""
        return (self._root / key).read_bytes()

    def create(self, key: str, data: bytes) -> None:
        """Stores an object atomically and durably. Raises FileExistsError if the key is taken."""
        path = self._root / key
        path.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=self._staging) as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
            os.link(file.name, path)
        for parent in Path(key).parents:
            directory = os.open(self._root / parent, os.O_RDONLY)
            try:
                os.fsync(directory)
            finally:
                os.close(directory)

    def keys(self) -> list[str]:
        """Lists all objects, and the uploads in `staging`."""
        paths = (Path(directory, name) for directory, _, names in os.walk(self._root) for name in names)
        return [str(path.relative_to(self._root)) for path in paths]

    def uploads_older_than(self, seconds: float) -> set[str]:
        keys = set()
        for path in self._staging.iterdir():
            with contextlib.suppress(FileNotFoundError):
                if time.time() - path.stat().st_mtime > seconds:
                    keys.add(str(path.relative_to(self._root)))
        return keys

    def delete(self, key: str) -> None:
        (self._root / key).unlink(missing_ok=True)
