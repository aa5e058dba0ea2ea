"""A node's copy of /etc/pve is read from its disk, running or not, and nothing but names and times leaves the node."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.facts.database import SOURCES, Database, LastWrite, parse_database
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.sources import Answer, Answers, ParseCache
from tests.support.disk import SECRET, fill
from tests.support.sources import run

pytestmark = pytest.mark.clocked


def look(root: Path) -> tuple[Seen[Database], bytes]:
    (source,) = SOURCES
    answers = run(replace(source, shell=source.shell.replace("/var/lib/pve-cluster", f"{root}/var/lib/pve-cluster")))
    return parse_database(answers, ParseCache()), answers.by_name["database"].stdout


def test_the_version_of_the_whole_and_of_each_file(tmp_path: Path) -> None:
    store = fill(tmp_path)

    (seen, said) = look(tmp_path)
    store.close()

    assert seen.value is not None, seen.problem
    assert seen.value.last == LastWrite(18, 0)
    assert set(seen.value.files) == {
        "storage.cfg",
        "nodes/pve01/config",
        "nodes/pve01/pve-ssl.key",
        "nodes/pve01/priv/note",
        "qdevice-net-node.p12",
        "priv/shadow.cfg",
        "pve-root-ca.pem",
    }
    assert seen.value.files["priv/shadow.cfg"].version == 16
    assert SECRET not in said
    assert look(tmp_path)[0] == seen, "the same while pmxcfs does not run"


def test_a_node_without_a_database_has_none(tmp_path: Path) -> None:
    (tmp_path / "var/lib/pve-cluster").mkdir(parents=True)

    assert look(tmp_path)[0].kind is ProblemKind.ABSENT


def test_an_answer_that_is_not_whole_is_not_understood() -> None:
    for text in (
        "",
        "1 0 3 9 8 f\n",
        "0 0 3 9 8 __version__\n1 7 3 9 8 f\n",
        "0 0 3 9 8 __version__\n1 1 3 9 8 f\n",
        "x",
    ):
        seen = parse_database(Answers({"database": Answer(0, text.encode(), b"")}, 0.0, 0.0), ParseCache())
        assert seen.kind is ProblemKind.NOT_UNDERSTOOD, text
