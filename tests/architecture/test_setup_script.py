"""setup/setup.sh on hosts that lack programs. Each host is simulated by a PATH that the test fills."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.waiting import HANG_TIMEOUT_SECONDS

ROOT = Path(__file__).parents[2]
NOBODY = 65534

PLAIN_TOOLS = ("bash", "cat", "cp", "dirname", "head", "mkdir", "mktemp", "rm", "sha256sum", "sort", "touch")
SYSTEM_PYTHON = "python3-of-the-distribution"
LAB_TOOLS = ("mmdebstrap", "newuidmap", "nsenter", "ssh", "unshare")


@dataclass(frozen=True, slots=True)
class Host:
    """A simulated host: a directory with a copy of the script in ``tree``, and ``bin`` as the only PATH entry."""

    directory: Path

    @property
    def tree(self) -> Path:
        return self.directory / "tree"

    def has(self, *names: str) -> None:
        """Link the real programs into the PATH. A program that is not installed gets a stub that does nothing."""
        for name in names:
            if found := shutil.which(name):
                (self.directory / "bin" / name).symlink_to(found)
            else:
                self.stub(name, "")

    def stub(self, name: str, body: str) -> None:
        path = self.directory / "bin" / name
        path.unlink(missing_ok=True)
        path.write_text(f"#!/bin/sh\n{body}\n")
        path.chmod(0o755)

    def python(self, version: str, *, has_venv: bool = True, name: str = "python3") -> None:
        """Install a stub python3 that reports *version* and creates virtual environments whose pip logs its calls."""
        major, minor = version.split(".")[:2]
        new_enough = 0 if (int(major), int(minor)) >= (3, 11) else 1
        self.stub(
            name,
            f"""
case "$1" in
--version) echo "Python {version}" ;;
-c) case "$2" in *venv*) echo python{major}.{minor}-venv ;; *) exit {new_enough} ;; esac ;;
-) [ {new_enough} = 0 ] && {{ [ "$2" = True ] || {str(has_venv).lower()}; }} && echo "$0" ;;
-m) case "$2" in
    venv) mkdir -p "$4/bin"; cp "$0" "$4/bin/python"; touch "$4/pyvenv.cfg"
          echo "#!$PWD/$4/bin/python" >"$4/bin/pip" ;;
    pip) echo "pip $*" >>"{self.directory}/log" ;;
    esac ;;
esac""",
        )

    def setup(self, *, root: bool, **variables: str) -> subprocess.CompletedProcess[str]:
        argv = [str(self.directory / "bin/bash"), "setup/setup.sh"]
        if root and os.geteuid() != 0:
            pytest.skip("this test requires root")
        if not root and os.geteuid() == 0:
            argv = [
                shutil.which("setpriv") or "setpriv",
                f"--reuid={NOBODY}",
                f"--regid={NOBODY}",
                "--clear-groups",
                *argv,
            ]
            for path in (self.directory, *self.directory.rglob("*")):
                os.chown(path, NOBODY, NOBODY, follow_symlinks=False)
        env = {"PATH": str(self.directory / "bin"), "TMPDIR": str(self.directory), **variables}
        return subprocess.run(
            argv, cwd=self.tree, env=env, capture_output=True, text=True, timeout=HANG_TIMEOUT_SECONDS, check=False
        )

    @property
    def log(self) -> list[str]:
        path = self.directory / "log"
        return path.read_text().splitlines() if path.exists() else []


@pytest.fixture
def host() -> Iterator[Host]:
    with tempfile.TemporaryDirectory(prefix="setup-", ignore_cleanup_errors=True) as name:
        directory = Path(name)
        directory.chmod(0o755)
        (directory / "bin").mkdir()
        (directory / "tree/setup").mkdir(parents=True)
        # The script also searches system directories regardless of PATH. Remove or redirect those paths in the copy.
        script = (ROOT / "setup/setup.sh").read_text().replace("PATH=$PATH:/usr/sbin:/sbin\n", "")
        script = script.replace("/usr/bin/python3", f"{directory}/bin/{SYSTEM_PYTHON}")
        script = script.replace("/usr/share/keyrings/debian-archive-keyring.gpg", f"{directory}/bin/keyring")
        (directory / "tree/setup/setup.sh").write_text(script)
        shutil.copy(ROOT / "setup/fab.py", directory / "tree/setup/fab.py")
        (directory / "tree/requirements.lock").write_text("fabric==3.2.3 --hash=sha256:00\n")
        simulated = Host(directory)
        simulated.has(*PLAIN_TOOLS)
        simulated.stub("keyring", "")
        simulated.stub("shellcheck", "")
        yield simulated


def test_setup_creates_the_venv_once_and_reuses_it_on_the_second_run(host: Host) -> None:
    host.has(*LAB_TOOLS)
    host.python("3.13.5")
    first, second = host.setup(root=False), host.setup(root=False)
    assert (first.returncode, second.returncode) == (0, 0), first.stderr + second.stderr
    assert "creating .venv with Python 3.13.5" in first.stdout
    assert second.stdout == "setup: .venv is ready\n"
    assert len(host.log) == 1
    assert "--require-hashes --only-binary :all: -r requirements.lock" in host.log[0]


@pytest.mark.parametrize(
    ("version", "has_venv", "used"),
    [("3.11.2", True, "3.11.2"), ("3.11.2", False, "3.12.1"), ("3.9.2", True, "3.12.1")],
)
def test_setup_prefers_the_system_python_if_it_is_new_enough_and_has_venv(
    host: Host, version: str, has_venv: bool, used: str
) -> None:
    host.has(*LAB_TOOLS)
    host.python("3.12.1")
    host.python(version, has_venv=has_venv, name=SYSTEM_PYTHON)
    assert f"creating .venv with Python {used}\n" in host.setup(root=False).stdout


def test_setup_prefers_the_latest_python_to_that_of_the_system(host: Host) -> None:
    host.has(*LAB_TOOLS)
    host.python("3.15.1", name="python3.15")
    host.python("3.11.2", name=SYSTEM_PYTHON)
    assert "creating .venv with Python 3.15.1\n" in host.setup(root=False).stdout


def test_setup_on_macos_needs_no_gnu_tools_and_no_lab_packages(host: Host) -> None:
    (host.directory / "bin/sha256sum").unlink()
    host.has("cksum")
    host.python("3.13.5")
    first, second = (host.setup(root=False, OSTYPE="darwin24") for _ in range(2))
    assert (first.returncode, first.stderr) == (0, "")
    assert second.stdout == "setup: .venv is ready\n"


def test_setup_installs_a_changed_lock_file_into_the_existing_venv(host: Host) -> None:
    host.has(*LAB_TOOLS)
    host.python("3.11.2")
    host.setup(root=False)
    (host.tree / "requirements.lock").write_text("fabric==3.2.4 --hash=sha256:00\n")
    again = host.setup(root=False)
    assert "creating" not in again.stdout
    assert "installing requirements.lock" in again.stdout
    assert len(host.log) == 2


def test_setup_recreates_a_venv_that_was_moved(host: Host) -> None:
    host.has(*LAB_TOOLS)
    host.python("3.11.2")
    host.setup(root=False)
    (host.tree / ".venv/bin/pip").write_text("#!/elsewhere/.venv/bin/python\n")
    assert "creating .venv" in host.setup(root=False).stdout


def test_setup_does_not_clear_a_linked_environment(host: Host, tmp_path: Path) -> None:
    host.has(*LAB_TOOLS)
    host.python("3.11.2")
    other = tmp_path / "other-environment"
    other.mkdir()
    (other / "pyvenv.cfg").write_text("home = /usr/bin")
    (host.tree / ".venv").symlink_to(other)
    refused = host.setup(root=False)
    assert (refused.returncode, "remove the link" in refused.stderr) == (1, True)
    assert (other / "pyvenv.cfg").exists()


def test_setup_refuses_to_overwrite_a_venv_directory_that_is_not_a_virtualenv(host: Host) -> None:
    host.has(*LAB_TOOLS)
    host.python("3.11.2")
    (host.tree / ".venv").mkdir()
    (host.tree / ".venv/letter").write_text("dear all")
    refused = host.setup(root=False)
    assert refused.returncode == 1
    assert refused.stderr == "setup: .venv exists but is not a virtual environment; move or remove it\n"
    assert (host.tree / ".venv/letter").read_text() == "dear all"


@pytest.mark.parametrize(
    ("version", "has_venv", "package"), [("3.10.12", True, "python3-venv"), ("3.13.5", False, "python3.13-venv")]
)
def test_setup_without_a_usable_python_tells_a_non_root_user_what_to_install(
    host: Host, version: str, has_venv: bool, package: str
) -> None:
    host.has(*LAB_TOOLS)
    host.python(version, has_venv=has_venv)
    refused = host.setup(root=False)
    assert refused.returncode == 1
    assert refused.stdout == ""
    assert refused.stderr == (
        f"setup: Python 3.11 or newer with venv is required (found: Python {version}); "
        f"run as root: apt-get install {package}\n"
    )


def test_setup_succeeds_for_a_non_root_user_and_lists_the_missing_lab_packages(host: Host) -> None:
    host.has("ssh", "unshare", "nsenter")
    host.python("3.11.2")
    result = host.setup(root=False)
    assert result.returncode == 0
    assert (
        "setup: the lab (make test, make demo) needs more packages; run as root: apt-get install mmdebstrap uidmap"
        in result.stdout
    )
    assert result.stdout.endswith("setup: .venv is ready\n")


def test_setup_as_root_installs_the_missing_lab_packages(host: Host) -> None:
    host.has("ssh", "unshare", "nsenter")
    host.python("3.11.2")
    host.stub("apt-get", f'echo "apt-get $*" >>"{host.directory}/log"')
    result = host.setup(root=True)
    assert result.returncode == 0, result.stderr
    assert [line for line in host.log if line.startswith("apt-get")] == [
        "apt-get install -y -qq --no-install-recommends -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=300 mmdebstrap uidmap"
    ]


def test_setup_runs_apt_get_update_and_retries_if_the_installation_fails(host: Host) -> None:
    host.has("ssh", "unshare", "nsenter", "newuidmap")
    host.python("3.11.2")
    fresh = host.directory / "fresh"
    host.stub("apt-get", f'echo "$1" >>"{host.directory}/log"; [ "$1" = update ] && touch {fresh}; [ -e {fresh} ]')
    assert host.setup(root=True).returncode == 0
    assert host.log[:3] == ["install", "update", "install"]


def test_setup_prints_the_apt_get_error_if_a_package_cannot_be_installed(host: Host) -> None:
    host.has("ssh", "unshare", "nsenter", "newuidmap")
    host.python("3.11.2")
    host.stub("apt-get", "echo E: the disk is full; exit 100")
    failed = host.setup(root=True)
    assert failed.returncode == 1
    assert failed.stderr == "E: the disk is full\nsetup: apt-get could not install mmdebstrap\n"


def test_setup_fails_with_one_line_if_python_is_still_missing_after_apt_get(host: Host) -> None:
    host.has(*LAB_TOOLS)
    host.stub("apt-get", "")
    failed = host.setup(root=True)
    assert failed.returncode == 1
    assert failed.stderr.splitlines() == [
        "setup: Python 3.11 or newer with venv was not found; install it, or give its path: "
        "PYTHON=/path/to/python3 make setup"
    ]


def test_venv_check_of_the_setup_script_accepts_the_current_interpreter() -> None:
    script = (ROOT / "setup/setup.sh").read_text()
    expression = script.split("can_make_venvs='")[1].split("'")[0]
    checked = subprocess.run(
        [sys.executable, "-c", f"import importlib.util; assert {expression}"], timeout=HANG_TIMEOUT_SECONDS, check=False
    )
    assert checked.returncode == 0
