"""Test the failover table at 80 columns: each guest's target and data loss, and why other guests are not moved."""

from __future__ import annotations

import io

from pvefleet.cli.views.console import console
from pvefleet.cli.views.run import print_moves, print_run
from pvefleet.engine.reports.runs import GuestMove, RunState, RunStep, ShownRun

NAME = "a-name-that-nobody-would-want-to-type"


def render(*guests: GuestMove) -> str:
    out = io.StringIO()
    print_moves(guests, console(out, 80))
    return "".join(f"{line.rstrip()}\n" for line in out.getvalue().splitlines())


def test_failover_table_shows_target_replica_age_data_loss_and_why_a_guest_stays() -> None:
    shown = render(
        GuestMove(101, "db", "pve02", "pve03", 660, 60, True, "", ()),
        GuestMove(100, "shop", "pve02", "pve03", 720, 120, False, "it stays off", ("pve01: its copy is 60 s older",)),
        GuestMove(102, "ci", "pve02", "", None, None, False, "no node can take it", ("pve01: it has no copy",)),
    )

    assert shown == (
        """\
GUEST     FROM   TO     REPLICA AGE  DATA LOSS  START
101 db    pve02  pve03          11m       60 s  yes
100 shop  pve02  pve03          12m      120 s  no
100: it stays off
102 ci stays on pve02: no node can take it
      pve01: it has no copy
"""
    )


def test_failover_table_shows_an_uncertain_data_loss_as_a_range() -> None:
    shown = render(GuestMove(101, "db", "pve02", "pve03", 660, 60, True, "", (), lost_at_most=660))

    assert "60 to 660 s" in shown


def test_failover_table_shows_a_minimum_data_loss_as_or_more_after_the_move() -> None:
    assert "60 s or more" in render(GuestMove(101, "db", "pve02", "pve03", None, 60, True, "", (), or_more=True))


def test_failover_table_omits_the_replica_age_after_the_move_and_fits_long_names() -> None:
    shown = render(GuestMove(101, NAME, "a-long-node", "b-long-node", None, 60, True, "", ()))

    assert "REPLICA AGE" not in shown
    assert "60 s" in shown
    assert all(len(line) <= 80 for line in shown.splitlines())


def test_guest_move_table_shows_the_short_stop_method_as_restart() -> None:
    assert render(GuestMove(105, "ct", "pve03", "pve01", None, 0, True, "", (), how="short stop, by HA")).endswith(
        "  restart, by HA\n"
    )


def test_failover_run_report_prints_each_step_title_only_once() -> None:
    out = io.StringIO()
    step = RunStep("take", "move 1 configuration", "done", "", "")
    print_run(ShownRun("1", "lab", "guest.failover", RunState.DONE, "root", "", (step,)), console(out, 80))

    assert out.getvalue().count("move 1 configuration") == 1
