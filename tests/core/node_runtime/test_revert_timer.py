"""The transient revert timer, as the script that installs a local SSH key uses it."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.features.access.prepare import local_key
from tests.support.waiting import HANG_TIMEOUT_SECONDS

_PROGRAMS = {
    "sshd": '[ "$1" = -t ] || echo "authorizedkeysfile $ROOT/pvefleet/authorized_keys.%u"',
    "systemctl": 'echo "$*" >>"$ROOT/calls"; [ "$1" != stop ] && [ "$1" != "$FAILING" ]',
    "systemd-run": 'printf "%s\\n" "$@" >"$ROOT/timer"; [ "$FAILING" != systemd-run ]',
    "sync": ":",
}
_DROP_IN = "sshd_config.d/00-pvefleet.conf"


def run(root: Path, *argv: str, failing: str = "") -> int:
    """Run *argv* with *root* as /etc/ssh. Stopping a unit fails, as it does if the unit does not exist."""
    environment = {"PATH": f"{root}/bin:/usr/bin:/bin", "ROOT": str(root), "FAILING": failing}
    return subprocess.run(
        argv, input=b"ssh-ed25519 KEY", env=environment, timeout=HANG_TIMEOUT_SECONDS, check=False
    ).returncode


def install_key(root: Path, *, failing: str = "") -> int:
    (root / "bin").mkdir()
    for name, body in _PROGRAMS.items():
        (root / "bin" / name).write_text(f"#!/bin/sh\n{body}\n")
        (root / "bin" / name).chmod(0o755)
    (root / _DROP_IN).parent.mkdir()
    (root / _DROP_IN).write_text("previous")
    script = local_key._APPLY.replace("/etc/ssh", str(root))
    return run(root, "/bin/sh", "-c", script, "pvefleet-prepare", "root", "FILES", failing=failing)


def test_ssh_key_installation_arms_a_new_revert_timer_that_restores_the_previous_sshd_config(tmp_path: Path) -> None:
    unit = local_key.REVERT_UNIT

    assert install_key(tmp_path) == 0

    calls = (tmp_path / "calls").read_text().splitlines()
    assert calls == [f"stop {unit}.timer {unit}.service", f"is-active --quiet {unit}.timer", "reload ssh"]
    assert (tmp_path / "pvefleet/authorized_keys.root").read_text() == "ssh-ed25519 KEY\n"
    assert (tmp_path / _DROP_IN).read_text().endswith("AuthorizedKeysFile FILES\n")
    arguments = (tmp_path / "timer").read_text().splitlines()
    assert {f"--unit={unit}", "--on-active=120", "--timer-property=AccuracySec=100ms"} <= set(arguments)

    assert run(tmp_path, *arguments[arguments.index("/bin/sh") :]) == 0
    assert (tmp_path / _DROP_IN).read_text() == "previous"


@pytest.mark.parametrize("failing", ["systemd-run", "is-active"])
def test_ssh_key_installation_leaves_the_sshd_config_unchanged_if_the_revert_timer_does_not_start(
    tmp_path: Path, failing: str
) -> None:
    assert install_key(tmp_path, failing=failing) == 3

    assert (tmp_path / _DROP_IN).read_text() == "previous"
    assert "reload ssh" not in (tmp_path / "calls").read_text()


def test_reverting_an_ssh_key_installation_after_its_timer_has_fired_keeps_the_restored_sshd_config(
    tmp_path: Path,
) -> None:
    install_key(tmp_path)
    arguments = (tmp_path / "timer").read_text().splitlines()
    run(tmp_path, *arguments[arguments.index("/bin/sh") :])

    assert run(tmp_path, "/bin/sh", "-c", local_key._REVERT.replace("/etc/ssh", str(tmp_path))) == 0

    assert (tmp_path / _DROP_IN).read_text() == "previous"
