"""The plan of a failover at 80 columns: where each guest goes, what it loses, and why others stay."""

from __future__ import annotations

import io

from pvefleet.cluster.run import GuestMove, RunState, RunStep, ShownRun
from pvefleet.views.console import console
from pvefleet.views.run import print_moves, print_run

NAME = "a-name-that-nobody-would-want-to-type"


def text(*guests: GuestMove) -> str:
    out = io.StringIO()
    print_moves(guests, console(out, 80))
    return "".join(f"{line.rstrip()}\n" for line in out.getvalue().splitlines())


def test_a_plan_is_read_at_a_glance() -> None:
    shown = text(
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


def test_a_loss_that_may_be_larger_is_shown_from_its_least_to_its_most() -> None:
    shown = text(GuestMove(101, "db", "pve02", "pve03", 660, 60, True, "", (), lost_at_most=660))

    assert "60 to 660 s" in shown


def test_once_it_has_moved_it_is_still_said_that_the_loss_may_be_larger() -> None:
    assert "60 s or more" in text(GuestMove(101, "db", "pve02", "pve03", None, 60, True, "", (), or_more=True))


def test_what_has_moved_has_no_age_any_more_and_long_names_give_way() -> None:
    shown = text(GuestMove(101, NAME, "a-long-node", "b-long-node", None, 60, True, "", ()))

    assert "REPLICA AGE" not in shown
    assert "60 s" in shown
    assert all(len(line) <= 80 for line in shown.splitlines())


def test_method_is_shown_in_standard_terms() -> None:
    assert text(GuestMove(105, "ct", "pve03", "pve01", None, 0, True, "", (), how="short stop, by HA")).endswith(
        "  restart, by HA\n"
    )


def test_a_run_names_its_steps_once() -> None:
    out = io.StringIO()
    step = RunStep("take", "move 1 configuration", "done", "", "")
    print_run(ShownRun("1", "lab", "guest.failover", RunState.DONE, "root", "", (step,)), console(out, 80))

    assert out.getvalue().count("move 1 configuration") == 1
