"""Tests for reading a node's pmxcfs database from disk, whether or not pmxcfs is running.

Only file names and metadata leave the node, never file contents.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.sources import Answer, Answers, ParseCache
from pvefleet.features.corosync.sources.database import SOURCES, Database, LastWrite, parse_database
from tests.support.local_sources import run_sources
from tests.support.node_files import SECRET, populate_node_root

pytestmark = pytest.mark.clocked


def read_database(root: Path) -> tuple[Seen[Database], bytes]:
    (source,) = SOURCES
    answers = run_sources(
        replace(source, shell=source.shell.replace("/var/lib/pve-cluster", f"{root}/var/lib/pve-cluster"))
    )
    return parse_database(answers, ParseCache()), answers.by_name["database"].stdout


def test_pmxcfs_database_facts_have_the_overall_and_per_file_versions_but_no_contents(tmp_path: Path) -> None:
    store = populate_node_root(tmp_path)

    (database, stdout) = read_database(tmp_path)
    store.close()

    assert database.or_none is not None, database.problem
    assert database.value.last == LastWrite(18, 0)
    assert set(database.value.files) == {
        "storage.cfg",
        "nodes/pve01/config",
        "nodes/pve01/pve-ssl.key",
        "nodes/pve01/priv/note",
        "qdevice-net-node.p12",
        "priv/shadow.cfg",
        "pve-root-ca.pem",
    }
    assert database.value.files["priv/shadow.cfg"].version == 16
    assert SECRET not in stdout
    assert read_database(tmp_path)[0] == database, "the result is the same while pmxcfs is stopped"


def test_missing_pmxcfs_database_is_reported_as_absent(tmp_path: Path) -> None:
    (tmp_path / "var/lib/pve-cluster").mkdir(parents=True)

    assert read_database(tmp_path)[0].kind is ProblemKind.ABSENT


def test_incomplete_pmxcfs_database_listing_is_reported_as_unparsable() -> None:
    for text in (
        "",
        "1 0 3 9 8 f\n",
        "0 0 3 9 8 __version__\n1 7 3 9 8 f\n",
        "0 0 3 9 8 __version__\n1 1 3 9 8 f\n",
        "x",
    ):
        database = parse_database(Answers({"database": Answer(0, text.encode(), b"")}, 0.0, 0.0), ParseCache())
        assert database.kind is ProblemKind.NOT_UNDERSTOOD, text
