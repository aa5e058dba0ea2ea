"""Read the files that operators stored with a release, using the same code as the commands."""

from __future__ import annotations

import hashlib
import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import asdict, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from pvefleet.cli.change import ChangeOptions
from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.features.agent.alerts.settings_file import read_settings_file
from pvefleet.features.ha.suspended_rules import split_comment
from pvefleet.features.recovery.backup.open_command import open_backup, passphrase_source
from pvefleet.features.recovery.backup.retention import INDEX, read_index
from pvefleet.features.replication.jobs_command import apply
from pvefleet.features.runbooks.recovery_history_command import last_rehearsals
from pvefleet.features.status.waivers_command import load_waivers
from pvefleet.features.wizards.cluster_command import wizard
from pvefleet.features.wizards.command import read_answers
from pvefleet.features.wizards.ha_report import HaAnswers
from pvefleet.transport.environment import current_environment
from pvefleet.transport.inventory import load_inventory
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.waiting import HANG_TIMEOUT_SECONDS

ROOT = Path(__file__).resolve().parents[2]
RELEASES = ROOT / "tests/fixtures/released"
RELEASE_DIRECTORIES = sorted(RELEASES.iterdir())
"""The fixture directory of each release."""
LAST_RELEASE = RELEASES / "ebd42241"
"""The only directory that also has a snapshot of the interface."""
REHEARSED_CLUSTER = ClusterFingerprint(authkey="a" * 64)


def releases_with(name: str) -> pytest.MarkDecorator:
    releases = [release for release in RELEASE_DIRECTORIES if (release / name).exists()]
    assert releases
    return pytest.mark.parametrize("release", releases, ids=lambda release: release.name)


def _hosts(path: Path) -> Any:
    return asdict(load_inventory(path))


def _waivers(path: Path) -> Any:
    return [asdict(waiver) for waiver in load_waivers(path, required=True)]


def _jobs(path: Path) -> Any:
    return asdict(apply(fleet_of(World(3)), str(path), prune=False))


def _answers(path: Path) -> Any:
    world = World(0)
    for name in ("pve01", "pve02"):
        world.add_standalone_node(name)
    return asdict(wizard(fleet_of(world), answers=str(path), language="en", options=ChangeOptions(plan=True)).answers)


def _ha_answers(path: Path) -> Any:
    return asdict(read_answers(fleet_of(World(3)), str(path), HaAnswers, example=""))


def _rehearsals(path: Path) -> Any:
    proofs = last_rehearsals(state_in(path.parent), REHEARSED_CLUSTER)
    return {vmid: asdict(proof) for vmid, proof in proofs.items()}


def _alerts(path: Path) -> Any:
    environment = current_environment()
    variables = {**environment.variables, "WEBHOOK_URL": "https://chat.example.net/hook"}
    environment, clusters = replace(environment, variables=variables), ("prod", "lab")
    # The file must have mode 0600, which git does not store.
    with tempfile.TemporaryDirectory() as directory:
        for file in path.parent.glob("alert*"):
            Path(shutil.copy(file, directory)).chmod(0o600)
        copy = Path(directory, path.name)
        return {cluster: asdict(read_settings_file(copy, cluster, clusters, environment)) for cluster in clusters}


def _download(path: Path) -> Any:
    (directory,) = path.iterdir()
    passphrase = passphrase_source(interactive=False, file=str(path.with_name("passphrase")))
    backup = open_backup(str(directory / "pve01.tar.gz"), passphrase)
    assert open_backup(str(path.with_name("pve01.tar.gz.enc")), passphrase) == backup
    return {
        "index": asdict(read_index((directory / INDEX).read_bytes())),
        "backup": json.loads(json.dumps(asdict(backup), default=lambda data: hashlib.sha256(data).hexdigest())),
        "nics": {node: [asdict(nic) for nic in host.nics] for node, host in backup.hosts.items()},
    }


def _suspended_rules(path: Path) -> Any:
    return [split_comment(comment) for comment in path.read_text().splitlines()]


def state_in(directory: Path) -> Any:
    """Return an environment whose state directory is *directory*."""
    return SimpleNamespace(state_directory=lambda: directory, timestamp=lambda: "2026-11-21T03:21:04Z")


def _replayed(*task: str) -> Callable[[Path], Any]:
    def read(path: Path) -> Any:
        fab = Path(sys.executable).with_name("fab")
        result = subprocess.run(
            [fab, *task, "--replay", path, "--json"], cwd=ROOT, capture_output=True, timeout=HANG_TIMEOUT_SECONDS
        )
        document = json.loads(result.stdout or "{}")
        # Findings are not compared, because later versions may improve them.
        document.pop("findings", None)
        return {"exit code": result.returncode, "report": document}

    return read


def _recorded_changes(path: Path) -> Any:
    """Return which items have changed, and when. A later version may withhold their content."""
    changes = _replayed("cluster.changes")(path)["report"]["changes"]
    return [{key: change[key] for key in ("node", "item_kind", "name", "earliest", "latest")} for change in changes]


READERS: dict[str, Callable[[Path], Any]] = {
    "hosts.toml": _hosts,
    "waivers.toml": _waivers,
    "jobs.toml": _jobs,
    "answers.toml": _answers,
    "ha-answers.toml": _ha_answers,
    "alerts.toml": _alerts,
    "downloads": _download,
    "suspended-rules": _suspended_rules,
    "rehearsals": _rehearsals,
    "recording": _replayed("cluster.status"),
    "recorded-logs": _replayed("cluster.logs", "--since", "1h"),
    "recorded-changes": _recorded_changes,
}
"""The reader for each file, keyed by the file's name in the fixture directory of a release."""
WRITTEN_ON_LAB = frozenset({"downloads", "recorded-changes"})


def parsed_content(path: Path) -> Any:
    """Return the parsed file as plain data that does not depend on the file's location or on the home directory."""
    text = json.dumps(READERS[path.name](path), default=str)
    return json.loads(text.replace(str(path.parent.absolute()), "HERE").replace(str(Path.home() / ".ssh"), "~/.ssh"))
