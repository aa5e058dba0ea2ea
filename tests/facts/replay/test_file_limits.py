"""An oversized or deeply nested recording, black box or backup is refused in one line, without being unpacked."""

from __future__ import annotations

import gzip
import io
import json
import os
import struct
import tarfile
import tracemalloc
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

import parsers
from pvefleet.cli.parse_command import parse_stdin
from pvefleet.core.errors import NotUnderstood, UsageError
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.replay import offline, recording
from pvefleet.features.diagnosis.logs import recording as log_recording
from pvefleet.features.diagnosis.logs.journals import LogQuery
from tests.support.in_memory.world import World

NESTED = "[" * 200_000
MB = 1_000_000


@contextmanager
def refused(reason: str) -> Iterator[None]:
    """Expect a one-line UsageError, raised before 30 MB were allocated."""
    tracemalloc.start()
    try:
        with pytest.raises(UsageError, match=f"^.*{reason}.*$"):
            yield
        assert tracemalloc.get_traced_memory()[1] < 30 * MB
    finally:
        tracemalloc.stop()


@pytest.fixture
def recording_dir(tmp_path: Path) -> Path:
    recording.save(World(1).poll(GUEST_CONFIGS), tmp_path / "rec")
    return tmp_path / "rec"


def zipped(directory: Path, first: str = "look.json", method: int = zipfile.ZIP_DEFLATED) -> Path:
    names = {str(file.relative_to(directory)) for file in directory.rglob("*") if file.is_file()}
    with zipfile.ZipFile(box := directory.with_suffix(".zip"), "w", method, compresslevel=1) as archive:
        for name in (first, *(names - {first})):
            archive.write(directory / name, name)
    return box


def forge_size_of_first_file(box: Path, size: int) -> None:
    data = bytearray(box.read_bytes())
    directory = struct.unpack("<I", data[-6:-2])[0]
    data[directory + 24 : directory + 28] = struct.pack("<I", size)
    box.write_bytes(data)


@pytest.mark.parametrize(
    ("name", "size", "kind", "reason"),
    [
        ("x/big", 1200 * MB, tarfile.REGTYPE, "limit of 300 MB"),
        ("x/etc/pve/storage.cfg", 200 * MB, tarfile.REGTYPE, "limit of 128 MB"),
        ("x/manifest.json", 100 * MB, tarfile.REGTYPE, "limit of 5 MB"),
        ("x/name", 200 * MB, tarfile.GNUTYPE_LONGNAME, "oversized tar header"),
    ],
)
def test_config_backup_is_refused_if_a_tar_header_declares_an_oversized_member(
    tmp_path: Path, name: str, size: int, kind: bytes, reason: str
) -> None:
    member = tarfile.TarInfo(name)
    member.size, member.type = size, kind
    (tmp_path / "big.tar.gz").write_bytes(gzip.compress(member.tobuf()))

    with refused(reason):
        offline.load(tmp_path / "big.tar.gz")


@pytest.mark.slow
def test_a_backup_with_too_many_files_is_refused(tmp_path: Path) -> None:
    (tmp_path / "many.tar.gz").write_bytes(gzip.compress(tarfile.TarInfo("x/a").tobuf() * 25_001, 1))

    with pytest.raises(UsageError, match="limit of 25,000 files"):
        offline.load(tmp_path / "many.tar.gz")


def test_black_box_is_refused_if_its_zip_directory_declares_an_oversized_file(recording_dir: Path) -> None:
    forge_size_of_first_file(box := zipped(recording_dir), 1200 * MB)

    with refused("limit of 300 MB"):
        offline.load(box)


@pytest.mark.slow
def test_a_black_box_that_understates_a_size_is_not_unpacked(recording_dir: Path) -> None:
    os.truncate(recording_dir / "pve01/members.out", 40 * MB)
    forge_size_of_first_file(box := zipped(recording_dir, "pve01/members.out"), 100)

    with refused("truncated or damaged"):
        offline.load(box)


def test_a_black_box_whose_compression_cannot_be_bounded_is_refused(recording_dir: Path) -> None:
    with refused("unsupported compression"):
        offline.load(zipped(recording_dir, method=zipfile.ZIP_BZIP2))


def nest_frame(directory: Path) -> None:
    (directory / "look.json").write_text(NESTED)


def repeat_node(directory: Path) -> None:
    frame = json.loads((directory / "look.json").read_text())
    (directory / "look.json").write_text(json.dumps(frame | {"nodes": frame["nodes"] * 300}))


def name_another_file(directory: Path) -> None:
    (directory / "look.json").write_text((directory / "look.json").read_text().replace('"members"', '"../../members"'))


@pytest.mark.parametrize(
    ("corrupt", "reason"),
    [
        (nest_frame, "nested too deeply"),
        (repeat_node, "limit of 256 nodes"),
        (name_another_file, "not a valid node and source name"),
        (lambda directory: os.truncate(directory / "look.json", 3 * MB), "limit of 2 MB"),
        (lambda directory: (directory / "look.json").write_text("[]"), "expected a JSON object"),
    ],
)
def test_invalid_look_json_is_refused_in_a_recording_and_in_a_black_box(
    recording_dir: Path, corrupt: Callable[[Path], object], reason: str
) -> None:
    corrupt(recording_dir)
    box = zipped(recording_dir)

    with refused(reason):
        recording.load(recording_dir, frozenset())
    with refused(reason):
        offline.load(box)


def test_an_oversized_recording_is_refused(recording_dir: Path) -> None:
    os.truncate(recording_dir / "pve01/members.out", 301 * MB)

    with refused("limit of 300 MB"):
        recording.load(recording_dir, frozenset())


def test_compressed_guest_configurations_count_at_their_unpacked_size(recording_dir: Path) -> None:
    os.truncate(recording_dir / "pve01/members.out", 290 * MB)
    (recording_dir / "pve01/guest-configs.out").write_bytes(b"own pve01\n" + gzip.compress(bytes(11 * MB), 1))

    with refused("unpacked size of .* exceeds the limit of 300 MB"):
        recording.load(recording_dir, frozenset())


def test_log_recording_with_deeply_nested_json_is_refused(tmp_path: Path) -> None:
    (tmp_path / "logs.json").write_text(NESTED)

    with refused("nested too deeply"):
        log_recording.load(tmp_path, LogQuery((), "1h", "", 10))


def pipe(monkeypatch: pytest.MonkeyPatch, data: bytes) -> io.BytesIO:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(stream := io.BytesIO(data)))
    return stream


def test_parse_command_stops_reading_stdin_at_its_size_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    stream = pipe(monkeypatch, bytes(21 * MB))

    with pytest.raises(UsageError, match="limit of 20 MB"):
        parse_stdin("guest_conf")
    assert stream.tell() == 20 * MB + 1


@pytest.mark.parametrize(
    "text", ["[" * 5000, '{"a":' * 5000 + "1" + "}" * 5000, "a {\n" * 5000 + "}\n" * 5000], ids=lambda text: text[:2]
)
def test_no_parser_crashes_on_deeply_nested_input(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    accepted = []
    for name in parsers.names():
        pipe(monkeypatch, text.encode())
        with suppress(NotUnderstood):
            parse_stdin(name)
            accepted.append(name)

    assert not {"corosync_conf", "pmxcfs_members", "ceph_status"} & set(accepted)
