"""The section "Files": a tar file or a folder, of which nothing is unpacked."""

import codecs
import io
import os
import re
import tarfile
from collections.abc import Collection

FILE_BYTES_MAX = 17 << 20
_HEADER_BYTES_MAX = 1 << 16
LOG = re.compile("[0-9a-f]{16}")
_OF_ARCHIVE = re.compile(rf"([^/]*)/(begun\Z|probe\Z|keys/|{LOG.pattern}/heads/)")
_OF_BUNDLE = re.compile(rf"([^/]*)/(period\Z|{LOG.pattern}/)")


class Refused(Exception):
    """A rule of the format is broken."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Refused(message)


def region_of(path: str) -> str:
    return path.partition("/")[0]


def read_file(path: str) -> bytes:
    """Reads keys or a checkpoint that a person has saved, and returns UTF-8 with a line feed after each line."""
    with open(path, "rb") as file:
        if len(data := file.read(FILE_BYTES_MAX + 1)) > FILE_BYTES_MAX:
            raise ValueError(f"{path} has more than 17 MiB")
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        text = data.decode("utf-16" if is_wide else "utf-8-sig")
    except UnicodeDecodeError:
        raise ValueError(f"{path} is neither UTF-8 nor UTF-16 with a byte order mark: save it as UTF-8") from None
    text = text.strip().replace("\r\n", "\n") + "\n"
    # A checkpoint without signatures ends with its empty line.
    return (text if "\n\n" in text else text + "\n").encode()


class _Headers(io.BufferedReader):
    def read(self, size: int | None = -1) -> bytes:  # tarfile reads an extended header whole.
        require(size is not None and 0 <= size <= _HEADER_BYTES_MAX, "a header of the tar file is too long")
        return super().read(size)


class Bundle:
    """The files of a tar file or a folder. Only their places are in memory."""

    def __init__(self, path: str):
        self.files: dict[str, tuple[str, int, int]] = {}  # the file that holds it, the offset and the size
        self.links: set[str] = set()  # what is in a folder, and is neither a folder nor a regular file
        self.is_folder = os.path.isdir(path)
        (self._list_folder if self.is_folder else self._list_tar)(path)

    @property
    def archives(self) -> set[str]:
        """The regions that have a file which only an archive has."""
        return {match[1] for match in map(_OF_ARCHIVE.match, self.files) if match}

    @property
    def regions(self) -> set[str]:
        """The regions that have a file of the format, or any file in the folder of a log."""
        return self.archives | {match[1] for match in map(_OF_BUNDLE.match, self.files) if match}

    def select(self, regions: Collection[str]) -> None:
        """Leaves out the files of all other regions, if any are given."""
        if regions:
            self.files = {name: place for name, place in self.files.items() if region_of(name) in regions}
            self.links = {name for name in self.links if region_of(name) in regions}

    def set_aside(self, log: str) -> list[str]:
        """Leaves out the files of a log, and returns its folders. Raises ValueError if there is none."""
        names = {name for name in (*self.files, *self.links) if name.split("/")[1:2] == [log]}
        if not names:
            raise ValueError(f"there is no log {log} to set aside")
        self.files = {name: place for name, place in self.files.items() if name not in names}
        self.links -= names
        return sorted({f"{region_of(name)}/{log}" for name in names})

    def _list_folder(self, path: str, prefix: str = "") -> None:
        for entry in list(os.scandir(path)):
            if entry.is_dir(follow_symlinks=False):
                self._list_folder(entry.path, f"{prefix}{entry.name}/")
            elif entry.is_file(follow_symlinks=False):
                self.files[prefix + entry.name] = (entry.path, 0, entry.stat().st_size)
            else:
                self.links.add(prefix + entry.name)

    def _list_tar(self, path: str) -> None:
        with _Headers(io.FileIO(path)) as file, tarfile.open(fileobj=file, mode="r:") as tar:
            while member := tar.next():
                parts = member.name.split("/")
                require(not member.name.startswith("/") and ".." not in parts, f"{member.name} leaves the bundle")
                if not member.isdir():
                    name = "/".join(part for part in parts if part not in ("", "."))
                    regular = member.type in (tarfile.REGTYPE, tarfile.AREGTYPE) and not member.issparse()
                    require(regular and member.size >= 0, f"{name} is not a regular file")
                    require(name not in self.files, f"two files have the path {name}")
                    self.files[name] = (path, member.offset_data, member.size)
            # tarfile stops silently at a broken header. Other programs may find files behind it.
            file.seek(tar.offset)
            while block := file.read(_HEADER_BYTES_MAX):
                require(not any(block), "the tar file has data after its last file")

    def size(self, name: str) -> int:
        return self.files[name][2]

    def read(self, name: str) -> bytes:
        require(name in self.files, f"{name} is missing")
        path, offset, size = self.files[name]
        require(size <= FILE_BYTES_MAX, f"{name} has more than 17 MiB")
        with open(path, "rb") as file:
            file.seek(offset)
            return file.read(size)
