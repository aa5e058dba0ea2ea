"""Store what a release writes on a cluster: every report's recording, a black box, a runbook run and node files.

``python -m tests.released.write_on_lab NAME CHECKOUT`` runs the tasks of CHECKOUT on two labs in turn, and adds the
results to tests/fixtures/released/NAME. Run ``tests.released.write`` first: its task list decides what is recorded.
"""

from __future__ import annotations

import json
import shutil
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path

from lab.client import Lab
from tests.released import write_incident_files
from tests.released.files import RELEASES, WRITTEN_ON_LAB, parsed_content
from tests.released.node_files import NODE_READERS, node_meaning
from tests.released.reports import ARCHIVE, OWN_RUNBOOK, replay, run_fab
from tests.released.write_node_files import SCENARIOS, Writer, run_restore_test
from tests.support.waiting import wait_for_script

_ARGUMENTS = {
    "cluster.logs": ["--since", "1h", "--lines", "50"],
    "ha.what-if": ["--lost", "pve02"],
    "runbook.print": ["lost-node", "--set", "node=pve03"],
    "runbook.show": ["lost-node", "--set", "node=pve03"],
}
_AWAIT_HA_GUEST = "until ha-manager status | grep -q 'vm:100 .*started'; do sleep 1; done; sleep 5"
_AGENT = "/var/lib/pvefleet/agent"
_BLACK_BOX = ("blackbox.zip", "last-seen/pve03.json", "peers.json")


def write(release: Path, checkout: Path) -> None:
    """Run the release on new labs and store its files."""
    tasks = (release / "tasks.txt").read_text().splitlines()
    with _new_lab(release, checkout) as writer:
        # This comes first, so that the recordings contain a backup and a restore test.
        run_restore_test(writer)
        _record_reports(writer, [line.split()[0] for line in tasks if " --record:" in line])
        _pause_runbook(release, checkout, writer.env)
        _copy_black_box(release, checkout, writer.env, writer.lab)
        for scenario in SCENARIOS:
            scenario(writer)
    with _new_lab(release, checkout) as writer:
        for scenario in write_incident_files.SCENARIOS:
            scenario(writer)
    _write_meanings(release)


@contextmanager
def _new_lab(release: Path, checkout: Path) -> Iterator[Writer]:
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        lab = Lab.up(work / "lab", block=91, tied=True)
        try:
            assert lab.exec("pve02", ("sh", "-c", _AWAIT_HA_GUEST), timeout=120)[0] == 0
            env = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(work / "state")}
            yield Writer(release, checkout, env, lab)
        finally:
            lab.down()


def _write_meanings(release: Path) -> None:
    for name in WRITTEN_ON_LAB:
        (release / f"{name}.json").write_text(json.dumps(parsed_content(release / name), indent=1) + "\n")
    (release / "node-meanings").mkdir(exist_ok=True)
    for name in NODE_READERS:
        with tempfile.TemporaryDirectory() as directory:
            text = json.dumps(node_meaning(release, name, Path(directory)), indent=1)
        (release / f"node-meanings/{name}.json").write_text(f"{text}\n")


def _record_reports(writer: Writer, tasks: list[str]) -> None:
    release, checkout, env = writer.release, writer.checkout, writer.env
    snapshot = json.loads(run_fab(checkout, "snapshot.list", "--guests", "100", "--json", env=env).stdout)["guests"][0][
        "snapshots"
    ]
    arguments = {**_ARGUMENTS, "snapshot.config": ["100", snapshot[0]["name"]]}
    commands = {task: [task, *arguments.get(task, [])] for task in tasks}
    if (runbook := release / f"{OWN_RUNBOOK}.md").exists():
        commands[OWN_RUNBOOK] = ["runbook.show", str(runbook)]
    with tempfile.TemporaryDirectory() as temporary, tarfile.open(release / ARCHIVE, "w:xz") as archive:
        # Only node.why needs an outage, so it is recorded last.
        for name, argv in sorted(commands.items(), key=lambda command: command[0] == "node.why"):
            # A replay takes the node from the recording.
            nodes = ["pve03"] if name == "node.why" else []
            for node in nodes:
                _power_cycle(writer.lab, node)
            recording, result = Path(temporary, name), Path(temporary, f"{name}.json")
            completed = run_fab(checkout, *argv, *nodes, "--record", recording, env=env)
            assert completed.returncode in (0, 4, 5), completed
            text = json.dumps(asdict(replay(argv, "--replay", recording, checkout=checkout)), indent=1)
            result.write_text(text.replace(str(release), "RELEASE").replace(str(checkout), "CHECKOUT"))
            archive.add(recording, recording.name)
            archive.add(result, result.name)


def _power_cycle(lab: Lab, node: str) -> None:
    lab.kill(node)
    wait_for_script(lab, "pve01", "pvecm status | grep -E '^Nodes: +2$'")
    lab.start(node)
    wait_for_script(lab, node, "pvecm status | grep -E '^Quorate: +Yes' && systemctl is-active pve-ha-lrm", 120)


def _pause_runbook(release: Path, checkout: Path, env: dict[str, str]) -> None:
    """Follow the user's runbook up to its first manual step."""
    completed = run_fab(checkout, "runbook.run", release / f"{OWN_RUNBOOK}.md", "--yes", env=env)
    assert "Inspect the rack" in completed.stdout + completed.stderr, completed
    (header,) = (path for path in Path(env["PVEFLEET_STATE"]).rglob("header") if "runbook.run" in path.read_text())
    (release / "runbook-run").mkdir()
    for name in ("header", "journal"):
        shutil.copy(header.with_name(name), release / "runbook-run")


def _copy_black_box(release: Path, checkout: Path, env: dict[str, str], lab: Lab) -> None:
    for argv in (["node.install", "--yes"], ["node.record"]):
        completed = run_fab(checkout, *argv, env=env)
        assert completed.returncode == 0, completed
    for name in _BLACK_BOX:
        code, content, error = lab.exec("pve01", ("cat", f"{_AGENT}/{name}"))
        assert code == 0, error
        (release / "black-box" / name).parent.mkdir(parents=True, exist_ok=True)
        (release / "black-box" / name).write_bytes(content)
    result = replay(["guest.list"], "--offline", release / "black-box/blackbox.zip", checkout=checkout)
    (release / "black-box.json").write_text(json.dumps(asdict(result), indent=1) + "\n")


if __name__ == "__main__":
    write(RELEASES / sys.argv[1], Path(sys.argv[2]).resolve())
