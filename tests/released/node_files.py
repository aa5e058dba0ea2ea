"""Read the files that a release stored on its nodes. *root* is a directory that represents a node's root directory."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from pvefleet.cli.objectives import objectives_of, with_installed_objectives
from pvefleet.core.inventory import Policy
from pvefleet.engine.blockers import awaited_guests
from pvefleet.engine.codec import encode
from pvefleet.engine.journal import read_entries, read_header, step_failures
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.object_states import recorded_objects
from pvefleet.engine.statements import journaled_statements
from pvefleet.engine.stopped_runs import has_held_up_rescue
from pvefleet.facts.agent import alerts
from pvefleet.facts.agent.black_box import LAST_HEALTHY
from pvefleet.facts.backup.takeovers import TAKEOVERS
from pvefleet.facts.changes.items import Value
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.owed_starts import OWED_STARTS
from pvefleet.facts.runs.held_run import FOLDER, RUNS
from pvefleet.facts.runs.last_shutdown import LAST_SHUTDOWN
from pvefleet.facts.section import ParsedSection, PollAnswers
from pvefleet.facts.sources import ParseCache
from pvefleet.features.agent.alerts.announcement import read_announcement
from pvefleet.features.agent.alerts.settings import load_settings
from pvefleet.features.agent.alerts.state import parse_state
from pvefleet.features.agent.alerts.state_on_node import serve
from pvefleet.features.changes.sources import journal_on_node
from pvefleet.features.cluster_power.emergency.record import RECORDS, read_records
from pvefleet.features.cluster_power.emergency.restore import as_shutdown_premise
from pvefleet.features.guests.backup import hold_program
from pvefleet.features.guests.sources import trials as restore_tests
from pvefleet.features.recovery.guest_restore.trial_host_program import Host
from pvefleet.features.recovery.sources.node_restore import RESTORE_STATE
from pvefleet.features.status.sources.alert_status import ALERT_STATUS
from pvefleet.features.status.sources.backup_keys import BACKUP_KEYS
from pvefleet.features.status.waivers_command import load_waivers
from tests.released.reports import replay
from tests.support import local_sources
from tests.support.waiting import HANG_TIMEOUT_SECONDS

_DIRECTORIES = ("/var/lib/pvefleet", "/etc/pve", "/run/pvefleet")


def below(root: Path, path: str) -> Path:
    return root / path.lstrip("/")


def _poll(root: Path, section: ParsedSection[Any], *omitted: str) -> Any:
    """Run the section's own shell code, which also proves the files' locations. *omitted* fields are not stored."""
    rebased = []
    for source in section.sources:
        shell = source.shell.replace("systemctl is-active", "echo active; :")
        for directory in _DIRECTORIES:
            shell = shell.replace(directory, f"{root}{directory}")
        rebased.append(replace(source, shell=shell, seconds=HANG_TIMEOUT_SECONDS))
    parsed = section.parse(
        PollAnswers.from_answers(local_sources.run_sources(*rebased), frozenset({section}), ParseCache())
    )
    assert parsed.value, parsed
    return {key: value for key, value in encode(parsed.value).items() if key not in omitted}


def _alert_state(root: Path) -> Any:
    response = serve(below(root, alerts.ALERTS_DIRECTORY), root / "runtime", {})
    return {
        "states": tuple(parse_state(line) for line in response["states"] if line),
        "expected": {run: read_announcement(text) for run, _age, text in response["announcements"]},
    }


def _emergency_shutdown(root: Path) -> Any:
    (directory,) = below(root, FOLDER).glob(f"runs/*/{RECORDS}")
    records = read_records(path.read_text() for path in directory.glob("*.json"))
    return {
        "header": read_header(directory.with_name("header").read_text()),
        "journal": tuple(read_entries(directory.with_name("journal").read_text())),
        "records": records,
        "premise of cluster.start": as_shutdown_premise("lab", records),
    }


def _by_procedure(root: Path, read: Callable[[KnownRun], Any]) -> Any:
    """Return what *read* finds in each run, by the name of the run's procedure."""
    found = {}
    for journal in sorted(below(root, FOLDER).glob("runs/*/journal")):
        run = KnownRun(read_header(journal.with_name("header").read_text()), read_entries(journal.read_text()))
        if result := read(run):
            found[run.header.procedure] = result
    return found


def _failed_steps(run: KnownRun) -> Any:
    """Return the evidence without the suspects, whose lines a later version may withhold."""
    return [replace(failure, suspects=()) for failure in step_failures(run.entries)]


def _record_of_changes(root: Path) -> Any:
    """Return the keys, times and access in the record. A later version may withhold content and change checksums."""

    def described(value: Value | None) -> Any:
        return {"access": value.access, "changed_at": value.changed_at} if value else None

    record = journal_on_node.load(root)
    return {
        "since": record.since,
        "healthy_at": record.healthy_at,
        "read_at": dict(record.read_at),
        "items": {" ".join(key): described(value) for key, value in sorted(record.items.items())},
        "history": [
            {"key": " ".join(seen.key), "at": seen.at, "value": described(seen.value)} for seen in record.history
        ],
    }


def _settings_after_release(root: Path) -> Any:
    """Release all held guests, and return the files that this changes."""
    pve = root / "etc/pve"
    files = hold_program.Mounted(pve)
    before = {str(path.relative_to(pve)): path.read_text() for path in sorted(pve.rglob("*")) if path.is_file()}
    hold_program.release(files, files.guest_configs())
    return {name: files.read(name) for name, text in before.items() if files.read(name) != text}


NODE_READERS: dict[str, Callable[[Path], Any]] = {
    "alert-settings": lambda root: load_settings(below(root, alerts.SETTINGS_FILE)),
    "alert-status": lambda root: _poll(root, ALERT_STATUS, "read_at"),
    "alert-state": _alert_state,
    "waivers": lambda root: load_waivers(below(root, alerts.WAIVERS_FILE), required=True),
    "objectives": lambda root: objectives_of(with_installed_objectives(Policy(), below(root, alerts.OBJECTIVES_FILE))),
    "shutdown-marker": lambda root: _poll(root, LAST_SHUTDOWN),
    "emergency-shutdown": _emergency_shutdown,
    "run-objects": lambda root: _by_procedure(root, lambda run: recorded_objects(run.entries)),
    "blocking-guests": lambda root: _by_procedure(root, lambda run: sorted(awaited_guests(run.entries))),
    "borrowed-leases": lambda root: _by_procedure(root, lambda run: has_held_up_rescue(run.entries)),
    "statements": lambda root: _by_procedure(root, lambda run: tuple(journaled_statements(run))),
    "failed-steps": lambda root: _by_procedure(root, _failed_steps),
    "last-healthy": lambda root: replay(["guest.list"], "--offline", below(root, LAST_HEALTHY)).document["guests"],
    "record-of-changes": _record_of_changes,
    "owed-starts": lambda root: _poll(root, OWED_STARTS),
    "fired-timer": lambda root: _poll(root, RUNS, "idle_seconds", "has_running_command"),
    "exported-keys": lambda root: _poll(root, BACKUP_KEYS),
    "held-guests": lambda root: _poll(root, HELD_GUESTS),
    "takeovers": lambda root: _poll(root, TAKEOVERS),
    "released-guests": _settings_after_release,
    "node-restore": lambda root: _poll(root, RESTORE_STATE, "hostname", "programs"),
    "restore-tests": lambda root: _poll(root, restore_tests.RESTORE_TESTS),
    "active-restore-test": lambda root: _poll(root, restore_tests.ACTIVE_RESTORE_TEST),
    "restore-test-cleanup": lambda root: asdict(
        Host(below(root, restore_tests.FOLDER), root, restore_tests.UNIT).load()
    ),
}


def copy_node(release: Path, directory: Path) -> Path:
    """Return a writable copy of the release's node files. The copy has new file times, so no file counts as expired."""
    return Path(shutil.copytree(release / "node", directory / "node", copy_function=shutil.copyfile))


def node_meaning(release: Path, name: str, directory: Path) -> Any:
    """Return the result of one reader as JSON data. *directory* is a scratch directory."""
    return json.loads(json.dumps(NODE_READERS[name](copy_node(release, directory)), default=encode))
