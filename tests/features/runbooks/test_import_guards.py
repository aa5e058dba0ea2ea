"""No line of a shipped runbook starts, restores, migrates or renames anything while an import into it is pending."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from pvefleet.features.runbooks.grammar import parse_runbook
from pvefleet.features.runbooks.list_show_print_command import printable_runbook
from pvefleet.features.runbooks.runbook import WrittenStep
from tests.support.drain_stage import make_drain_world
from tests.support.fleets import fleet_of
from tests.support.runbook_shell import Shell

DIRECTORY = Path(__file__).parents[3] / "runbooks"
CLI = r"(qm|pct|cli }})"
LOCAL_ACTION = re.compile(rf"{CLI} (start|restore|rollback)|qmrestore|(?<!:)startall|zfs (rename|rollback)")
REMOTE_ACTION = re.compile(rf"{CLI} migrate|ha-manager .*(migrate|relocate|--state started)")
GUARD = re.compile(
    r"(! |while |xargs -I % )(pgrep -af|ps -wwC pvesm,zfs -o pid,args \|) {{ \S*imports"
    r"|pgrep -cf {{ \S*imports }}({% endif %})?` shows `0`"
)
EXEMPT = {
    "{{ node }}# ha-manager add vm:{{ vmid }} --state started": "the test VM has no disk",
    "{{ to }}# ha-manager set {{ sid }} --state started": "the step applies only to a running guest",
}


def unguarded_lines(step: WrittenStep) -> Iterator[str]:
    """Yield the lines that lack an import guard. Check the templates, because no cluster renders every branch."""
    earlier = [condition.text for condition in step.before]
    for line in step.native.text.splitlines():
        local = LOCAL_ACTION.search(line)
        if (action := local or REMOTE_ACTION.search(line)) and line not in EXEMPT:
            prompt = line.partition("#")[0] + "#" if local else ""
            if not any(prompt in text and GUARD.search(text) for text in (*earlier, line[: action.start()])):
                yield line
        if not local:
            earlier.append(line)


@pytest.mark.slow
def test_every_runbook_start_restore_migration_and_rename_checks_for_a_running_pvesm_import() -> None:
    files = sorted(DIRECTORY.glob("*.md"))
    runbooks = [parse_runbook(file.read_text(), name=file.stem, language="en", file=file.name) for file in files]

    assert runbooks
    assert [
        (runbook.file, line) for runbook in runbooks for step in runbook.steps for line in unguarded_lines(step)
    ] == []


def printed_line(name: str, text: str) -> str:
    page = printable_runbook(fleet_of(make_drain_world()), name, settings=(), language="en").copies[0]
    return next(command.line for step in page.steps for command in step.native if text in command.line)


def shell_with_import(directory: Path, vmid: int) -> Shell:
    shell = Shell(directory)
    shell.file("processes", f"/usr/bin/perl /usr/sbin/pvesm import local-zfs:vm-{vmid}-disk-0 zfs -\n")
    shell.program("pgrep", 'grep -E "$2" processes')
    return shell


@pytest.mark.parametrize(("vmid", "starts"), [(100, False), (102, False), (101, True), (1000, True)])
def test_runbook_for_a_lost_cluster_skips_startall_only_if_a_local_guest_has_a_running_pvesm_import(
    tmp_path: Path, vmid: int, *, starts: bool
) -> None:
    shell = shell_with_import(tmp_path, vmid)
    shell.program("qm", "echo '      VMID NAME'; echo '       100 web stopped 1000'")
    shell.program("pct", "echo 'VMID Status'; echo '102  stopped'")
    shell.program("pvenode", "echo started")

    assert ("started" in shell.run(printed_line("cluster-lost", "startall")).stdout) is starts


def test_rolling_reboot_runbook_waits_for_a_running_replication_import_instead_of_stopping(tmp_path: Path) -> None:
    shell = shell_with_import(tmp_path, 110)
    shell.program("sleep", ": >processes")

    result = shell.run(printed_line("rolling-reboot", "while pgrep"))

    assert (result.returncode, result.stdout.count("pvesm import")) == (0, 1)
