"""The files that operators have, read by what the commands read them with."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from pvefleet.app.change import ChangeOptions
from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.fleet.inventory import load_inventory
from pvefleet.replication.jobs_command import apply
from pvefleet.runbooks.recovery_history_command import last_rehearsals
from pvefleet.status.waivers_command import load_waivers
from pvefleet.wizards.cluster_command import wizard
from pvefleet.wizards.command import read_answers
from pvefleet.wizards.ha_report import HaAnswers
from tests.support.fleets import fleet_of
from tests.support.waiting import HANGS
from tests.support.world import World

ROOT = Path(__file__).resolve().parents[2]
RELEASES = ROOT / "tests/fixtures/released"
KEPT = sorted(RELEASES.iterdir())
"""What is kept of each release."""
REHEARSED_CLUSTER = ClusterFingerprint(authkey="a" * 64)


def _hosts(path: Path) -> Any:
    return asdict(load_inventory(path))


def _waivers(path: Path) -> Any:
    return [asdict(one) for one in load_waivers(path, required=True)]


def _jobs(path: Path) -> Any:
    return asdict(apply(fleet_of(World(3)), str(path), prune=False))


def _answers(path: Path) -> Any:
    world = World(0)
    for name in ("pve01", "pve02"):
        world.newcomer(name)
    return asdict(wizard(fleet_of(world), answers=str(path), language="en", options=ChangeOptions(plan=True)).answers)


def _ha_answers(path: Path) -> Any:
    return asdict(read_answers(fleet_of(World(3)), str(path), HaAnswers, example=""))


def _rehearsals(path: Path) -> Any:
    proofs = last_rehearsals(state_in(path.parent), REHEARSED_CLUSTER)
    return {vmid: asdict(proof) for vmid, proof in proofs.items()}


def state_in(directory: Path) -> Any:
    """Return an environment whose state directory is *directory*."""
    return SimpleNamespace(state_directory=lambda: directory, timestamp=lambda: "2026-11-21T03:21:04Z")


def _replayed(*task: str) -> Callable[[Path], Any]:
    def read(path: Path) -> Any:
        fab = Path(sys.executable).with_name("fab")
        done = subprocess.run([fab, *task, "--replay", path, "--json"], cwd=ROOT, capture_output=True, timeout=HANGS)
        said = json.loads(done.stdout or "{}")
        # What is said of it may be said better.
        said.pop("findings", None)
        return {"exit code": done.returncode, "report": said}

    return read


READERS: dict[str, Callable[[Path], Any]] = {
    "hosts.toml": _hosts,
    "waivers.toml": _waivers,
    "jobs.toml": _jobs,
    "answers.toml": _answers,
    "ha-answers.toml": _ha_answers,
    "rehearsals": _rehearsals,
    "recording": _replayed("cluster.status"),
    "recorded-logs": _replayed("cluster.logs", "--since", "1h"),
}
"""By the name that each has among what is kept of a release."""


def meaning(path: Path) -> Any:
    """Return what a file says, as plain data that does not depend on where it is and whose home this is."""
    text = json.dumps(READERS[path.name](path), default=str)
    return json.loads(text.replace(str(path.parent.absolute()), "HERE").replace(str(Path.home() / ".ssh"), "~/.ssh"))
