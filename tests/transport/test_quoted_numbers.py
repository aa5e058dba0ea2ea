"""A number means the same with and without quotes, in every file that an operator writes."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.features.agent.alerts.settings_file import read_settings_file
from pvefleet.features.replication import jobs_command
from pvefleet.features.status.waivers_command import load_waivers
from pvefleet.features.wizards.cluster_report import Answers
from pvefleet.features.wizards.command import read_answers
from pvefleet.features.wizards.ha_report import HaAnswers
from pvefleet.transport.hosts_schema import decode
from pvefleet.transport.toml_file import read_toml, unquote_number
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World

FLEET = fleet_of(World(3))
NODE = '[clusters.lab.nodes.pve01]\naddress = "192.0.2.1"\n'
JOB = '[[copies]]\nguests = "100"\nnodes = ["pve01", "pve02"]\nrate = '
WAIVER = '[[waiver]]\ncode = "CLK-W-0001"\nowner = "me"\nreason = "known"\nexpires = 2030-01-01\nsubject = '


def read_hosts(path: Path) -> object:
    return decode(read_toml(path))


def read_jobs(path: Path) -> object:
    return jobs_command.apply(FLEET, str(path), prune=False)


def read_alerts(path: Path) -> object:
    return read_settings_file(path, "lab", ("lab",), FLEET.environment)


@pytest.mark.parametrize(
    ("read", "text", "number"),
    [
        (read_hosts, NODE + "port = ", "2222"),
        (read_hosts, NODE + "[clusters.lab.policy]\nconnect_seconds = ", "2.5"),
        (read_hosts, NODE + "[clusters.lab.policy]\nrpo_seconds = ", "900"),
        (read_jobs, JOB, "50"),
        (read_jobs, JOB, "1.5"),
        (read_alerts, '[webhook]\nurl = "https://example.org/"\ntimeout_seconds = ', "7"),
        (lambda path: load_waivers(path, required=True), WAIVER, "104"),
        (lambda path: read_answers(FLEET, str(path), Answers, example=""), "nodes = []\nlinks = ", "2"),
        (lambda path: read_answers(FLEET, str(path), HaAnswers, example=""), 'guests = "104"\nrestarts = ', "3"),
    ],
)
def test_quoted_and_unquoted_numbers_are_equivalent_in_every_configuration_file(
    tmp_path: Path, read: Callable[[Path], object], text: str, number: str
) -> None:
    path = tmp_path / "file.toml"
    path.touch(0o600)
    path.write_text(f"{text}{number}\n")
    expected = read(path)

    path.write_text(f'{text}"{number}"\n')

    assert read(path) == expected


@pytest.mark.parametrize("text", ["", "1,500", "1 000", "nan", "inf", "10s", "1.2.3", "0x10", "9" * 30])
def test_quoted_text_that_is_not_a_plain_number_is_not_converted(text: str) -> None:
    assert unquote_number(text) == text


@pytest.mark.parametrize("rate", ["0", "fast", "1,500", ""])
def test_invalid_quoted_replication_rate_limit_is_a_usage_error(tmp_path: Path, rate: str) -> None:
    (tmp_path / "jobs.toml").write_text(f'{JOB}"{rate}"\n')

    with pytest.raises(UsageError, match=r"line 4: copies\.rate \(entry 1\): the rate limit must be a number"):
        read_jobs(tmp_path / "jobs.toml")
