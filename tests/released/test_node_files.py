"""Check that a release's node files keep their locations and content, and that its unfinished work is resumed."""

from __future__ import annotations

import json
import shutil
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from pvefleet.cli.evidence.statement_journal import _revocation_marker
from pvefleet.engine.journal import read_header
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.facts.agent.alerts import ALERTS_DIRECTORY, SETTINGS_FILE
from pvefleet.features.agent.alerts.outbox import Outbox
from pvefleet.features.agent.alerts.senders import Attempt
from pvefleet.features.agent.alerts.settings import load_settings
from pvefleet.features.recovery.backup.retention import INDEX, read_index
from pvefleet.features.recovery.backup.store_command import remove_expired
from pvefleet.features.recovery.sources.database_check_program import node_report, read_files
from tests.released.database_swap import SWAP, load_swap, repair
from tests.released.files import RELEASE_DIRECTORIES, releases_with, state_in
from tests.released.node_files import NODE_READERS, below, copy_node, node_meaning
from tests.support.database_stage import FILES, REPAIR_ID, files_in, plain_files
from tests.support.scenarios.json_differences import removed_or_changed_values

STORED = [
    (release, path.stem) for release in RELEASE_DIRECTORIES for path in sorted(release.glob("node-meanings/*.json"))
]


def test_every_node_file_reader_has_a_fixture_from_a_release() -> None:
    assert {name for _, name in STORED} == set(NODE_READERS)


@pytest.mark.parametrize(("release", "name"), STORED, ids=lambda value: getattr(value, "name", value))
def test_node_file_from_an_earlier_release_is_parsed_to_the_same_values(
    release: Path, name: str, tmp_path: Path
) -> None:
    before = json.loads((release / f"node-meanings/{name}.json").read_text())

    assert before
    assert list(removed_or_changed_values(before, node_meaning(release, name, tmp_path))) == []


@releases_with("node")
def test_alerts_queued_by_an_earlier_release_are_delivered_unchanged(
    release: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root, sent = copy_node(release, tmp_path), []
    files = sorted(below(root, ALERTS_DIRECTORY).glob("*/*.json"))
    queued = [(path.parent.name, json.loads(path.read_text())) for path in files]
    # The clock is after every stored retry time.
    outbox = Outbox(load_settings(below(root, SETTINGS_FILE)), lambda: 2**32, below(root, ALERTS_DIRECTORY))
    monkeypatch.setattr(outbox, "send", lambda channel, document: sent.append((channel, document)) or Attempt())

    outbox.flush()

    # The channels are delivered in parallel, each in its own order.
    assert sorted(sent, key=lambda message: message[0]) == queued != []
    assert not outbox.has_pending()


@releases_with("revoked-statements")
def test_statements_that_a_workstation_revoked_in_an_earlier_release_stay_revoked(release: Path) -> None:
    fleet: Any = SimpleNamespace(environment=state_in(release))
    runs = [KnownRun(read_header(path.read_text()), ()) for path in release.glob("node/**/runs/*/header")]

    revoked = [run.header.procedure for run in runs if _revocation_marker(fleet, run).exists()]

    assert revoked == ["guest.restore"]


@releases_with("downloads")
def test_backup_downloaded_by_an_earlier_release_counts_toward_the_retention_limit(
    release: Path, tmp_path: Path
) -> None:
    (old,) = shutil.copytree(release / "downloads", tmp_path / "downloads").iterdir()
    new = replace(read_index((old / INDEX).read_bytes()), name="20990101-000000-0001")

    assert remove_expired(old.parent, new, keep=2) == ([], [])
    assert remove_expired(old.parent, replace(new, fingerprints={}), keep=1) == ([], [])
    assert remove_expired(old.parent, new, keep=1) == ([str(old)], [])


@releases_with(SWAP)
def test_database_repair_interrupted_in_an_earlier_release_resumes_and_restores_config_db(
    release: Path, tmp_path: Path
) -> None:
    host = load_swap(release, tmp_path / "node")
    original = (host.work / "original/config.db").read_bytes()
    (finished_state,) = release.glob("node/var/lib/pvefleet/database-repairs/*/state")
    assert read_files(host.database).is_interrupted

    repair(host)

    assert files_in(host.database) == plain_files(FILES)
    assert (host.work / "original/config.db").read_bytes() == original
    assert node_report(host.root)["repairs"] == {REPAIR_ID: finished_state.read_text().strip()}
    assert host.active == {"pve-cluster", "pve-ha-lrm", "pve-ha-crm"}
