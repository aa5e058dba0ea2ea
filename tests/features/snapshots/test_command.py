"""Tests that the snapshot tasks validate names, ages and counts before any node is contacted."""

from __future__ import annotations

import pytest
from invoke.parser import Parser

import fabfile
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Policy, SnapshotPolicy
from pvefleet.engine.planning import plan_reads
from pvefleet.features.snapshots import command as snapshot_create
from pvefleet.features.snapshots.command import apply, parse_count, parse_older_than, parse_wait, prune
from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.naming import check_name, generate_name, label_of, unique_name
from pvefleet.features.snapshots.retention import Keep
from pvefleet.transport.environment import Environment
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("x", "not a valid snapshot name"),
        ("9lives", "not a valid snapshot name"),
        ("before upgrade", "not a valid snapshot name"),
        ("vor.dem.update", "not a valid snapshot name"),
        ("__replicate_100-0_1__", "not a valid snapshot name"),
        ("été", "not a valid snapshot name"),
        ("x" * 41, "41 characters"),
        ("current", "is reserved by Proxmox VE"),
        ("Pending", "is reserved by Proxmox VE"),
        ("vzdump", "is reserved by Proxmox VE"),
    ],
)
def test_snapshot_names_that_proxmox_ve_forbids_or_reserves_are_rejected(name: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        check_name(name)


def test_generated_snapshot_names_are_valid_and_their_label_can_be_read_back() -> None:
    now = "2026-11-25T02:13:04Z"
    assert generate_name(now) == "auto-20261125-021304"
    assert generate_name(now, "daily") == "auto-daily-20261125-021304"
    longest = unique_name(generate_name(now, "abcdefghijkl"), {generate_name(now, "abcdefghijkl")})
    check_name(longest)
    assert [label_of(name) for name in (generate_name(now), generate_name(now, "daily"), longest)] == [
        "",
        "daily",
        "abcdefghijkl",
    ]
    assert label_of("autodaily240101000000") is None
    assert label_of("before") is None
    with pytest.raises(UsageError, match="not a valid label"):
        generate_name(now, "every day")


def test_snapshot_age_count_and_wait_options_are_parsed_or_rejected() -> None:
    assert [parse_older_than(text) / 3600 for text in ("30d", "30", "12h", "2w", "0h")] == [720, 720, 12, 336, 0]
    for wrong in ("", "d", "3m", "1d 3m", "90s", "-1d", "1.5d"):
        with pytest.raises(UsageError):
            parse_older_than(wrong)
    assert (parse_count("7", "daily"), parse_wait("600")) == (7, 600.0)
    with pytest.raises(UsageError, match="--keep-daily must be a number, not 'seven'"):
        parse_count("seven", "daily")


@pytest.mark.slow
@pytest.mark.parametrize("rule", ["last", "hourly", "daily", "weekly", "monthly"])
def test_each_retention_option_accepts_its_aliases_and_has_one_help_line(rule: str) -> None:
    contexts = {context.name: context for context in fabfile.ns.to_contexts()}
    names = (f"--keep-{rule}",) if rule == "last" else (f"--{rule}", f"--keep-{rule}")

    for name in names:
        (parsed,) = Parser(contexts=contexts.values()).parse_argv(["snapshot.prune", "@all", name, "7"])
        assert parsed.as_kwargs[f"keep_{rule}"] == "7"
    shown = [flags for flags, _ in contexts["snapshot.prune"].help_tuples() if rule in flags]
    assert shown == [", ".join(f"{name}=STRING" for name in names)]


def test_snapshot_prune_rejects_a_label_together_with_a_name_pattern() -> None:
    with pytest.raises(UsageError, match="cannot be used together"):
        prune(fleet(), "@all", series=Series("daily", "*"), numbers={"last": "1"}, older_than="", wait="600")


def fleet(*series: SnapshotPolicy) -> Fleet:
    return Fleet(Environment({}, False), "lab", (), (), (), Policy(tasks_per_node=3, snapshots=series))


def test_a_snapshot_policy_in_hosts_toml_creates_and_prunes_under_its_own_label() -> None:
    procedure = apply(fleet(SnapshotPolicy("daily", "@tag-prod", keep_daily=7, older_than="2d")), "daily")

    assert label_of(procedure.create.snapshot) == "daily"
    assert procedure.prune.coming == procedure.create.snapshot
    assert (procedure.create.guests, procedure.prune.guests, procedure.create.limits.node) == (
        "@tag-prod",
        "@tag-prod",
        3,
    )
    assert (procedure.prune.series, procedure.prune.keep) == (Series("daily"), Keep(daily=7, older_than=2 * 86400))


@pytest.mark.parametrize(
    ("series", "message"),
    [
        ((), "hosts.toml has no snapshot policy 'daily'"),
        ((SnapshotPolicy("daily"),), "no retention rule"),
        ((SnapshotPolicy("daily", "", keep_last=1),), "the guest selector is empty"),
        ((SnapshotPolicy("daily", keep_last=1, older_than="soon"),), "'soon' is not a valid age"),
    ],
)
def test_snapshot_apply_rejects_a_missing_or_invalid_policy_before_contacting_nodes(
    series: tuple[SnapshotPolicy, ...], message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        apply(fleet(*series), "daily")


def test_snapshot_create_prefetches_exactly_the_sections_that_its_procedure_reads() -> None:
    procedure = snapshot_create.create(fleet_of(World(1)), "@all", "before", label="", wait="600")

    assert procedure.poll.sections == plan_reads(procedure.procedure)
