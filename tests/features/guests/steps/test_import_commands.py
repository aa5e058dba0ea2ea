"""Tests for the commands that kill storage imports. They run on real processes in a private PID namespace."""

from __future__ import annotations

import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from pvefleet.facts.guests.pending_imports import SOURCE
from pvefleet.features.guests.steps.import_commands import end_imports_command, end_imports_lines
from pvefleet.features.runbooks.values import ImportsValue
from tests.support.waiting import HANG_TIMEOUT_SECONDS

NAMESPACE = ("unshare", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc")
DATASET = "rpool/data/vm-100-disk-0"
IMPORTS = ImportsValue(("100",))
PROGRAMS = {
    "pvesm": 'zfs recv -F -x encryption -- "rpool/data/${2##*[:/]}" || touch rolled-back',
    "zfs": '[ "$1" = recv ] || exit 1; echo >>ready; sleep 600; true',
}
SCENARIO = """\
touch ready
pvesm import local-zfs:base-900-disk-0/vm-100-disk-0 zfs - &
pvesm import local-zfs:base-100-disk-0/vm-101-disk-0 zfs - &
bash -c 'exec -a "/usr/bin/ssh root@pve03 -- pvesm import local-zfs:vm-100-disk-0 zfs -" sleep 600' &
until [ "$(wc -l <ready)" = 2 ] && pgrep -f ^/usr/bin/ssh >/dev/null; do sleep 0.05; done
sh -c "$1; echo survived"
while pgrep -f "$3" >/dev/null; do sleep 0.05; done
pgrep -f ^/usr/bin/ssh >/dev/null && echo sender
sh -c "$2"
"""
PASTED = end_imports_lines([100], [DATASET])


@pytest.mark.parametrize(
    ("command", "rolls_back"),
    [
        pytest.param(shlex.join(end_imports_command("pve01", [100], [DATASET]).argv), False, id="step"),
        pytest.param(shlex.join(end_imports_command("pve01", [100], []).argv), False, id="step without datasets"),
        pytest.param("; ".join(PASTED), False, id="fix"),
        pytest.param(
            " && ".join(map(shlex.join, (IMPORTS.pause_pvesm, IMPORTS.kill_zfs, IMPORTS.kill_pvesm))),
            False,
            id="runbook",
        ),
        pytest.param(PASTED[1], True, id="only the receive"),
    ],
)
def test_the_kill_commands_end_only_the_storage_import_of_the_selected_guest(
    tmp_path: Path, command: str, rolls_back: bool
) -> None:
    if not all(map(shutil.which, ("unshare", "pkill"))) or subprocess.call([*NAMESPACE, "true"]):
        pytest.skip("needs a PID namespace and procps")
    for name, script in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)

    output = subprocess.check_output(
        [*NAMESPACE, "sh", "-c", SCENARIO, "scenario", command, SOURCE.shell, str(IMPORTS)],
        cwd=tmp_path,
        env={"PATH": f"{tmp_path}:/usr/bin:/bin"},
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
    )

    remaining = output.partition("survived\nsender\n")[2]
    assert (remaining.count("vm-100-"), remaining.count("vm-101-")) == (0, 2)
    assert (tmp_path / "rolled-back").exists() is rolls_back
