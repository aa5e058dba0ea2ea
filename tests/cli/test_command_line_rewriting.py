"""Tests for rewriting a command line for Invoke's parser: positional arguments, ``--help`` and repeated values."""

from __future__ import annotations

import pytest

from fabfile import ns
from pvefleet.cli.command_line import rewrite_for_invoke
from pvefleet.cli.ssh_program import SshProgram
from pvefleet.core.errors import UsageError

CORE = list(SshProgram(lambda: ns).initial_context.args.values())


def rewrite(line: str, hosts: str = "") -> str:
    return " ".join(rewrite_for_invoke(line.split(), ns, CORE, hosts))


@pytest.mark.parametrize(
    ("typed", "rewritten"),
    [
        ("cluster.join pve04 pve05 --plan", "cluster.join --node pve04,pve05 --plan"),
        ("cluster.join --plan pve04,pve05 pve06", "cluster.join --node pve04,pve05,pve06 --plan"),
        ("cluster.join --to pve01 pve04", "cluster.join --node pve04 --to pve01"),
        ("cluster.join --to=pve01 pve04", "cluster.join --node pve04 --to=pve01"),
        ("cluster.logs pve01 -ojson pve02", "cluster.logs --node pve01,pve02 -ojson"),
        ("cluster.join pve04 -H pve04 -t 3", "cluster.join --node pve04 -H pve04 -t 3"),
        ("cluster.create prod pve01", "cluster.create --name prod --node pve01"),
        ("node.power pve02 off", "node.power --node pve02 --action off"),
        ("guest.failover pve02 --to pve03", "guest.failover --lost pve02 --to pve03"),
        ("guest.failback pve02", "guest.failback --to pve02"),
        ("guest.migrate 100,105 pve03", "guest.migrate --guests 100,105 --to pve03"),
        ("guest.migrate --to pve03 100", "guest.migrate --guests 100 --to pve03"),
        ("cluster.expected --restore", "cluster.expected --restore"),
        ("run.show 20261125", "run.show --run 20261125"),
        ("run.undo --yes", "run.undo --yes"),
    ],
)
def test_positional_arguments_are_rewritten_as_named_options(typed: str, rewritten: str) -> None:
    assert rewrite(typed) == rewritten


@pytest.mark.parametrize(
    ("typed", "rewritten"),
    [
        ("status", "cluster.status"),
        ("--json status --wide", "cluster.status --json --wide"),
        ("-o json cluster status", "cluster.status -o json"),
        ("cluster -H pve01 status", "cluster.status -H pve01"),
        ("--dry-run node reboot pve01", "node.reboot --node pve01 --dry-run"),
        ("--to status cluster join pve04", "cluster.join --node pve04 --to status"),
        ("--to ha cluster join pve04", "cluster.join --node pve04 --to ha"),
        ("replication run 100-0", "replication.run --job 100-0"),
        ("node power pve02 status", "node.power --node pve02 --action status"),
        ("guest migrate ha status", "guest.migrate --guests ha --to status"),
        ("nope status", "nope status"),
    ],
)
def test_first_task_name_may_be_split_into_two_words_and_may_follow_its_options(typed: str, rewritten: str) -> None:
    assert rewrite(typed) == rewritten


def test_every_task_name_can_be_typed_with_a_space_instead_of_the_dot() -> None:
    assert [name for name in ns.task_names if rewrite(name.replace(".", " ")) != name] == []


def test_dry_run_is_an_alias_of_the_plan_option_in_every_task() -> None:
    options = {name: {option.name: option.names for option in ns[name].get_arguments()} for name in ns.task_names}
    with_plan = {name for name, found in options.items() if "plan" in found}

    assert with_plan >= {name for name in ns.task_names if ns[name].changes} | {"node.install", "cluster.discover"}
    assert {options[name]["plan"] for name in with_plan} == {("plan", "dry-run")}


def test_task_name_starts_a_second_task_only_if_the_first_has_all_its_arguments() -> None:
    assert rewrite("node.prepare pve01 pve02 cluster.status --json") == (
        "node.prepare --node pve01,pve02 cluster.status --json"
    )
    assert rewrite("snapshot.create 100 run.list run.list") == "snapshot.create --guests 100 --name run.list run.list"


def test_positional_node_may_be_omitted_if_the_hosts_option_names_it() -> None:
    assert rewrite("node.power off", "pve02") == rewrite("node.power off -H pve02").replace(" -H pve02", "")
    assert rewrite("node.power off", "pve02") == "node.power --action off"
    assert rewrite("node.power pve02 off", "pve02") == "node.power --node pve02 --action off"


@pytest.mark.parametrize(
    "typed",
    [
        "guest.failover pve02 --lost pve02",
        "guest.migrate 100 pve03 --to pve03",
        "cluster.join pve04 pve05 --node pve05,pve04",
    ],
)
def test_value_may_be_given_both_as_argument_and_as_option_if_they_agree(typed: str) -> None:
    words = typed.split()
    options = words[next(index for index, word in enumerate(words) if word.startswith("--")) :]

    assert rewrite(typed).endswith(" ".join(options))
    assert rewrite(typed).split().count(options[0]) == 1


@pytest.mark.parametrize(
    ("typed", "message"),
    [
        ("guest.failover pve02 --lost pve03", "guest.failover: the argument pve02 conflicts with --lost pve03"),
        ("guest.migrate 100 pve03 --to=pve02", "guest.migrate: the argument pve03 conflicts with --to pve02"),
        ("cluster.join pve04 --node pve05", "cluster.join: the argument pve04 conflicts with --node pve05"),
    ],
)
def test_positional_argument_that_conflicts_with_its_option_is_a_usage_error(typed: str, message: str) -> None:
    with pytest.raises(UsageError) as caught:
        rewrite(typed)

    assert caught.value.message == message


@pytest.mark.parametrize("flag", ["--help", "-h"])
def test_help_flag_is_not_consumed_as_a_positional_argument(flag: str) -> None:
    """Invoke would use the flag as the value of a missing argument, so the rewrite inserts a placeholder."""
    assert rewrite(f"snapshot.create 100 {flag}") == f"snapshot.create --guests 100 --name ? {flag}"
    assert rewrite(f"cluster.join pve04 {flag}") == f"cluster.join --node pve04 {flag}"


def test_unknown_option_is_not_consumed_as_a_positional_argument() -> None:
    assert rewrite("explain --jsn") == "explain --code ? --jsn"


@pytest.mark.parametrize(
    "typed",
    ["cluster.stauts pve01", "--jsn", "lab.up --nodes 3", "cluster.status pve01", "cluster.status --jsn", ""],
)
def test_unknown_tasks_unknown_arguments_and_lab_tasks_reach_invoke_unchanged(typed: str) -> None:
    assert rewrite(typed) == typed


def test_unknown_option_is_moved_before_unexpected_positional_arguments() -> None:
    assert rewrite("cluster.status pve01 --replai x") == "cluster.status --replai pve01 x"


@pytest.mark.parametrize(
    ("tokens", "option"),
    [
        (["snapshot.prune", "@all", "--match", "", "--keep-last", "1"], "--match"),
        (["snapshot.prune", "@all", "--older-than=", "--keep-last", "1"], "--older-than"),
        (["snapshot.prune", "@all", "--label", " ", "--keep-last", "1"], "--label"),
        (["snapshot.prune", "@all", "--daily", "", "--keep-last", "1"], "--keep-daily"),
        (["--keep-last", "", "snapshot", "prune", "@all", "--older-than", "1d"], "--keep-last"),
        (["cluster.backup", "--keep", ""], "--keep"),
        (["guest.restore", "100", "--as", ""], "--as"),
        (["node.uninstall", ""], "--node"),
    ],
)
def test_empty_value_of_an_option_that_limits_a_deletion_is_a_usage_error(tokens: list[str], option: str) -> None:
    with pytest.raises(UsageError, match=f"{option} is empty"):
        rewrite_for_invoke(tokens, ns, CORE)


def test_empty_value_of_another_option_is_passed_on() -> None:
    assert rewrite_for_invoke(["replication.update", "100-0", "--comment", ""], ns, CORE)[-2:] == ["--comment", ""]


def test_every_option_that_is_declared_as_narrowing_exists() -> None:
    for name in ns.task_names:
        if narrowing := getattr(ns[name], "narrowing", ()):
            assert set(narrowing) <= {argument.name for argument in ns[name].get_arguments()}, name
