"""What is typed for snapshots: names, ages and numbers, wrong before any node is asked."""

from __future__ import annotations

import pytest
from invoke.parser import Parser

import fabfile
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Policy, SnapshotPolicy
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.snapshots import command as snapshot_create
from pvefleet.snapshots.command import apply, parse_age, parse_count, parse_wait, prune
from pvefleet.snapshots.create import CreateSnapshots
from pvefleet.snapshots.delete_checks import Series
from pvefleet.snapshots.naming import check_name, generate_name, label_of, unique_name
from pvefleet.snapshots.retention import Keep
from tests.support.fleets import fleet_of
from tests.support.world import World


@pytest.mark.parametrize(
    ("name", "said"),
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
def test_names_that_proxmox_ve_does_not_take(name: str, said: str) -> None:
    with pytest.raises(UsageError, match=said):
        check_name(name)


def test_names_that_are_made_up_are_ours_and_have_a_label() -> None:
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


def test_ages_and_numbers() -> None:
    assert [parse_age(text) for text in ("30d", "30", "12h", "2w")] == [30 * 86400, 30 * 86400, 12 * 3600, 14 * 86400]
    for wrong in ("", "d", "3m", "-1d", "1.5d"):
        with pytest.raises(UsageError):
            parse_age(wrong)
    assert (parse_count("7", "daily"), parse_wait("600")) == (7, 600.0)
    with pytest.raises(UsageError, match="--keep-daily must be a number, not 'seven'"):
        parse_count("seven", "daily")


@pytest.mark.slow
@pytest.mark.parametrize("rule", ["last", "hourly", "daily", "weekly", "monthly"])
def test_a_rule_has_a_short_name_too_and_one_line_in_the_help(rule: str) -> None:
    contexts = {context.name: context for context in fabfile.ns.to_contexts()}
    names = (f"--keep-{rule}",) if rule == "last" else (f"--{rule}", f"--keep-{rule}")

    for name in names:
        (typed,) = Parser(contexts=contexts.values()).parse_argv(["snapshot.prune", "@all", name, "7"])
        assert typed.as_kwargs[f"keep_{rule}"] == "7"
    shown = [flags for flags, _ in contexts["snapshot.prune"].help_tuples() if rule in flags]
    assert shown == [", ".join(f"{name}=STRING" for name in names)]


def test_a_series_goes_by_its_label_or_by_names() -> None:
    with pytest.raises(UsageError, match="cannot be used together"):
        prune(fleet(), "@all", series=Series("daily", "*"), numbers={"last": "1"}, older_than="", wait="600")


def fleet(*series: SnapshotPolicy) -> Fleet:
    return Fleet(Environment({}, False), "lab", (), (), (), Policy(tasks_per_node=3, snapshots=series))


def test_a_series_of_hosts_toml_is_taken_and_pruned_by_its_own_label() -> None:
    made = apply(fleet(SnapshotPolicy("daily", "@tag-prod", keep_daily=7, older_than="2d")), "daily")

    assert label_of(made.create.snapshot) == "daily"
    assert made.prune.coming == made.create.snapshot
    assert (made.create.guests, made.prune.guests, made.create.limits.node) == ("@tag-prod", "@tag-prod", 3)
    assert (made.prune.series, made.prune.keep) == (Series("daily"), Keep(daily=7, older_than=2 * 86400))


@pytest.mark.parametrize(
    ("series", "said"),
    [
        ((), "hosts.toml has no snapshot policy 'daily'"),
        ((SnapshotPolicy("daily"),), "no retention rule"),
        ((SnapshotPolicy("daily", "", keep_last=1),), "the guest selector is empty"),
        ((SnapshotPolicy("daily", keep_last=1, older_than="soon"),), "'soon' is not a valid age"),
    ],
)
def test_a_series_that_means_nothing_is_an_error_before_any_node_is_asked(
    series: tuple[SnapshotPolicy, ...], said: str
) -> None:
    with pytest.raises(UsageError, match=said):
        apply(fleet(*series), "daily")


def test_what_is_read_beforehand_is_all_that_the_procedure_reads() -> None:
    made = snapshot_create.create(fleet_of(World(1)), "@all", "before", label="", wait="600")

    assert made.poll.sections == CreateSnapshots.reads
