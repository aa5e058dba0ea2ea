"""Test the cache of the lab's root file system, with a fake mmdebstrap on PATH."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from lab import host, rootfs
from lab.errors import LabError
from tests.support.waiting import HANG_TIMEOUT_SECONDS

TREE = Path(__file__).parents[2]
SUCCEEDING_SCRIPT = """#!/bin/sh
echo built >> {count}
mkdir -p {made}/etc/ssh {made}/dev {made}/bin
echo key > {made}/etc/ssh/ssh_host_rsa_key
echo conf > {made}/etc/ssh/sshd_config
echo device > {made}/dev/null
exec tar -C {made} -cf - .
"""
FAILING_SCRIPT = """#!/bin/sh
echo 'I: running apt-get update...' >&2
echo 'E: apt-get update failed: no network' >&2
exit 25
"""
HANGING_SCRIPT = """#!/bin/sh
echo building > {count}
mkdir "$TMPDIR/mmdebstrap.scratch"
exec sleep 600
"""


class FakeMmdebstrap:
    """A fake mmdebstrap program that counts how often it is run."""

    def __init__(self, directory: Path) -> None:
        self.program = directory / "bin" / "mmdebstrap"
        self.program.parent.mkdir()
        self._names = {"count": directory / "count", "made": directory / "made"}

    def set_script(self, text: str) -> None:
        self.program.write_text(text.format(**self._names))
        self.program.chmod(0o755)

    @property
    def runs(self) -> int:
        count = self._names["count"]
        return len(count.read_text().splitlines()) if count.exists() else 0


@pytest.fixture
def mmdebstrap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeMmdebstrap:
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", None)
    # The stand-in creates no files of other users, so these tests need no subordinate IDs.
    monkeypatch.setattr(host, "in_user_namespace", lambda argv: argv)
    fake = FakeMmdebstrap(tmp_path)
    fake.set_script(SUCCEEDING_SCRIPT)
    return fake


@pytest.fixture
def cache(tmp_path: Path) -> Path:
    return tmp_path / "cache"


def leftovers(cache: Path) -> list[Path]:
    return [*cache.glob("*.build-*"), *cache.parent.glob("*.build-*")]


def test_rootfs_is_built_once_and_then_served_from_the_cache(mmdebstrap: FakeMmdebstrap, cache: Path) -> None:
    messages: list[str] = []

    first = rootfs.ensure("trixie", cache, messages.append)
    second = rootfs.ensure("trixie", cache, messages.append)

    assert first == second
    assert mmdebstrap.runs == 1
    assert messages == ["building the root file system (Debian trixie); first start only, about 30 s"]
    assert (first / "etc/ssh/sshd_config").read_text() == "conf\n"
    assert leftovers(cache) == []


def test_rootfs_excludes_device_files_and_ssh_host_keys(mmdebstrap: FakeMmdebstrap, cache: Path) -> None:
    directory = rootfs.ensure("trixie", cache)

    assert list((directory / "dev").iterdir()) == []
    assert [path.name for path in (directory / "etc/ssh").iterdir()] == ["sshd_config"]


def test_each_debian_release_has_its_own_rootfs_directory_and_package_list(cache: Path) -> None:
    assert rootfs.location("trixie", cache) != rootfs.location("bookworm", cache)
    assert rootfs.packages("trixie")[-1] == "libfuse3-4"
    assert rootfs.packages("bookworm")[-1] == "libfuse3-3"


def test_failed_rootfs_build_reports_a_one_line_error_and_leaves_no_partial_build(
    mmdebstrap: FakeMmdebstrap, cache: Path
) -> None:
    mmdebstrap.set_script(FAILING_SCRIPT)

    with pytest.raises(
        LabError, match=r"mmdebstrap failed: E: apt-get update failed: no network \(full log: "
    ) as caught:
        rootfs.ensure("trixie", cache)

    assert "\n" not in str(caught.value)
    assert not rootfs.location("trixie", cache).exists()
    assert leftovers(cache) == []


def test_missing_host_program_error_names_the_package_to_install() -> None:
    with pytest.raises(LabError, match=r"no-such-program is not installed\. Install it: apt install its-package"):
        host.tool("no-such-program", "its-package")


def test_concurrent_rootfs_requests_run_mmdebstrap_only_once(mmdebstrap: FakeMmdebstrap, cache: Path) -> None:
    builders = [threading.Thread(target=rootfs.ensure, args=("trixie", cache)) for _ in range(4)]
    for builder in builders:
        builder.start()
    for builder in builders:
        builder.join()

    assert mmdebstrap.runs == 1


def test_rootfs_build_removes_the_leftovers_of_a_killed_build(mmdebstrap: FakeMmdebstrap, cache: Path) -> None:
    mmdebstrap.set_script(HANGING_SCRIPT)
    script = "from lab import rootfs; from pathlib import Path; import sys; rootfs.ensure('trixie', Path(sys.argv[1]))"
    killed = subprocess.Popen([sys.executable, "-c", script, str(cache)], cwd=TREE, start_new_session=True)
    deadline = time.monotonic() + HANG_TIMEOUT_SECONDS
    while mmdebstrap.runs == 0:
        assert time.monotonic() < deadline
        time.sleep(0.02)
    os.killpg(killed.pid, signal.SIGKILL)
    killed.wait()
    assert len(leftovers(cache)) == 2
    mmdebstrap.set_script(SUCCEEDING_SCRIPT)

    directory = rootfs.ensure("trixie", cache)

    assert (directory / "etc/ssh/sshd_config").exists()
    assert leftovers(cache) == []
