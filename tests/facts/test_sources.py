"""The facts script runs its sources in parallel, each with a timeout, and delimits their output unambiguously."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest

from parsers.errors import ParseError
from pvefleet.facts.observation import Problem, ProblemKind
from pvefleet.facts.sources import (
    PRINT_CLOCK,
    Answer,
    BrokenOff,
    ParseCache,
    Source,
    compose_script,
    decode_answers,
    if_listed,
    read_generated,
)
from tests.support.local_sources import NONCE, PASSING_PROBE, run_sources
from tests.support.waiting import HANG_TIMEOUT_SECONDS

pytestmark = pytest.mark.clocked


def test_each_source_keeps_its_bytes_streams_and_exit_status() -> None:
    answers = run_sources(
        Source("plain", "printf 'no newline'; echo said >&2; exit 3", 2),
        Source("odd", r"printf '\n@%s end 1 2\n\377' other", 2),
        Source("quiet", "true", 2),
    )

    plain = answers.by_name["plain"]
    assert (plain.exit, plain.stdout, plain.stderr) == (3, b"no newline", b"said\n")
    assert answers.by_name["odd"].stdout == b"\n@other end 1 2\n\xff"
    assert answers.by_name["quiet"].stdout == b""


def test_slow_sources_time_out_in_parallel_without_affecting_other_sources() -> None:
    started = time.monotonic()
    answers = run_sources(
        Source("slow", "sleep 20", 1), Source("slower", "sleep 20", 1), Source("quick", "echo yes", 2)
    )

    assert time.monotonic() - started < 15
    assert answers.by_name["slow"].timed_out
    assert answers.by_name["slower"].timed_out
    assert answers.by_name["quick"].stdout == b"yes\n"


def test_source_with_endless_output_is_stopped_without_affecting_other_sources() -> None:
    answers = run_sources(Source("flood", "yes", 20), Source("piped", "yes | cat", 20), Source("other", "echo yes", 2))

    for name in ("flood", "piped"):
        parsed = answers.read(name, "journalctl", str)
        assert parsed.problem == Problem(ProblemKind.FAILED, "journalctl exceeded the output size limit")
        assert answers.by_name[name].stdout == b""
    assert answers.by_name["other"].stdout == b"yes\n"


def test_a_source_that_ignores_sigterm_is_killed() -> None:
    assert run_sources(Source("stubborn", "trap '' TERM; sleep 20 & wait; sleep 20", 1)).by_name["stubborn"].timed_out


def test_facts_script_does_not_wait_for_a_source_that_survives_sigkill(tmp_path: Path) -> None:
    """A process in its own session is out of reach of every signal, like one in uninterruptible sleep."""
    stuck = Source("stuck", f"exec setsid sh -c 'echo $$ >{tmp_path}/pid; exec sleep 60'", 1)

    answers = run_sources(stuck, Source("other", "echo yes", 1))
    # Raises if the script waited for the process to end.
    os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)

    assert answers.by_name["stuck"].timed_out
    assert answers.by_name["other"].stdout == b"yes\n"


def test_sources_that_share_a_timeout_with_a_stuck_source_keep_their_exit_status() -> None:
    answers = run_sources(Source("before", "exit 3", 1), Source("stuck", "sleep 20", 1), Source("after", "exit 4", 1))

    assert [answers.by_name[name].exit for name in ("before", "stuck", "after")] == [3, 124, 4]


def test_a_source_that_exits_with_0_on_sigterm_has_timed_out() -> None:
    polite = Source("polite", "trap 'exit 0' TERM; echo partial; sleep 20 & wait", 1)

    assert run_sources(Source("stuck", "sleep 20", 1), polite).by_name["polite"].timed_out


def test_a_timeout_ends_the_children_of_a_source_but_no_source_with_a_longer_timeout(tmp_path: Path) -> None:
    answers = run_sources(
        Source("stuck", f"flock {tmp_path}/lock sleep 60; true", 1),
        Source("patient", f"sleep 2; flock -w 10 {tmp_path}/lock echo released", 20),
    )

    assert answers.by_name["stuck"].timed_out
    assert answers.by_name["patient"].stdout == b"released\n"


def test_quick_sources_share_one_shell_without_sharing_variables_or_arguments() -> None:
    answers = run_sources(
        Source("first", "cd /; set -- a b; name=first; echo $#; exit 3", 2, quick=True),
        Source("second", 'echo "${name-unset} $#"; echo said >&2', 2, quick=True),
        Source("absent", "cat /no/such/file", 2, quick=True),
        Source("aside", "echo beside", 2),
    )

    first, second, absent = (answers.by_name[name] for name in ("first", "second", "absent"))
    assert (first.exit, first.stdout) == (3, b"2\n")
    assert (second.exit, second.stdout, second.stderr) == (0, b"unset 0\n", b"said\n")
    assert absent.exit == 1
    assert answers.by_name["aside"].stdout == b"beside\n"


def test_hung_quick_source_times_out_with_the_later_quick_sources_but_not_the_earlier_ones() -> None:
    started = time.monotonic()
    answers = run_sources(
        Source("before", "echo yes", 1, quick=True),
        Source("hangs", "echo begun; sleep 20", 1, quick=True),
        Source("after", "echo yes", 1, quick=True),
        Source("aside", "echo yes", 1),
    )

    assert time.monotonic() - started < 15
    assert {name for name, answer in answers.by_name.items() if answer.timed_out} == {"hangs", "after"}


def test_an_inline_source_has_its_own_arguments_streams_and_exit_status() -> None:
    answers = run_sources(
        Source("first", "set -- a b; echo $#; echo error >&2; return 3; echo unreachable", 2, quick=True, inline=True),
        Source("second", "echo $#", 2, quick=True, inline=True),
    )

    assert answers.by_name["first"] == Answer(3, b"2\n", b"error\n")
    assert answers.by_name["second"] == Answer(0, b"0\n", b"")


def test_an_inline_source_that_hangs_in_a_builtin_times_out(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo")

    answers = run_sources(
        Source("before", "true", 1, quick=True, inline=True),
        Source("hangs", f"read -r line <{tmp_path}/fifo", 1, quick=True, inline=True),
        Source("parallel", "true", 1),
    )

    assert {name for name, answer in answers.by_name.items() if answer.timed_out} == {"hangs"}


def test_the_clock_that_is_derived_from_the_uptime_agrees_with_date() -> None:
    answers = run_sources(Source("clock", f"sleep 0.2; {PRINT_CLOCK}date +%s.%N", HANG_TIMEOUT_SECONDS))

    derived, after = map(float, answers.by_name["clock"].stdout.split())
    # The uptime is read after the script's start time, so the derived clock may lag on a busy host.
    assert answers.began + 0.18 < derived <= after + 0.02
    assert derived <= answers.ended <= time.time() + 0.02


def test_source_that_needs_pmxcfs_is_skipped_if_the_pmxcfs_probe_fails_or_times_out() -> None:
    needy = Source("needy", "echo yes", 2, needs_pmxcfs=True)

    assert run_sources(needy).by_name["needy"].stdout == b"yes\n"
    for probe in (Source("probe", "exit 3", 2), Source("probe", "sleep 9", 1)):
        for source in (needy, replace(needy, quick=True)):
            skipped = run_sources(source, probe=probe).by_name["needy"]
            assert skipped.skipped
            assert not skipped.timed_out


def test_facts_script_leaves_no_temporary_files_on_the_node(tmp_path: Path) -> None:
    script = compose_script([Source("a", "echo a", 1), Source("slow", "sleep 9", 1)], PASSING_PROBE)
    script = script.replace("/run/pvefleet.", f"{tmp_path}/pvefleet.")

    result = subprocess.run(
        ["/bin/sh", "-s", "--", NONCE], input=script.encode(), capture_output=True, timeout=30, check=True
    )

    assert decode_answers(result.stdout, NONCE).by_name["a"].stdout == b"a\n"
    assert list(tmp_path.iterdir()) == []


def test_facts_script_output_truncated_at_any_length_is_rejected() -> None:
    script = compose_script([Source("a", "echo a", 1)], PASSING_PROBE)
    complete = subprocess.run(
        ["/bin/sh", "-s", "--", NONCE], input=script.encode(), capture_output=True, check=True
    ).stdout
    decode_answers(complete, NONCE)
    for length in range(len(complete)):
        with pytest.raises(BrokenOff):
            decode_answers(complete[:length], NONCE)


def test_invalid_or_duplicate_source_names_are_refused() -> None:
    for bad in ("", "A", "a b", "a;b", "-a", "a\n"):
        with pytest.raises(ValueError, match="names"):
            compose_script([Source(bad, "true", 1)], PASSING_PROBE)
    with pytest.raises(ValueError, match="names"):
        compose_script([Source("a", "true", 1), Source("a", "true", 1)], PASSING_PROBE)


def parse(text: str) -> str:
    if text != "good\n":
        raise ParseError("test", "not good", excerpt=text)
    return text


def test_source_output_is_read_as_a_value_or_as_the_matching_problem_kind() -> None:
    answers = run_sources(
        Source("good", "echo good", 1),
        Source("bad", "echo bad", 1),
        Source("fails", "echo why >&2; exit 5", 1),
        Source("gone", "cat /no/such/file", 1),
        Source("no-command", "no-such-command-at-all", 1),
        Source("slow", "sleep 9", 1),
    )

    assert answers.read("good", "x", parse).value == "good\n"
    kinds = {
        name: answers.read(name, "x", parse, absent=("No such file or directory",)).kind
        for name in ("good", "bad", "fails", "gone", "no-command", "slow")
    }
    assert kinds == {
        "good": None,
        "bad": ProblemKind.NOT_UNDERSTOOD,
        "fails": ProblemKind.FAILED,
        "gone": ProblemKind.ABSENT,
        "no-command": ProblemKind.ABSENT,
        "slow": ProblemKind.TIMED_OUT,
    }
    problem = answers.read("fails", "x", parse).problem
    assert problem is not None
    assert problem.message == "why"


def test_parse_cache_parses_each_distinct_text_only_once() -> None:
    parsed: list[str] = []

    def parse(text: str) -> list[str]:
        parsed.append(text)
        return text.split()

    cache = ParseCache()
    first, again, other = (cache.cached(parse)(text) for text in ("a b", "a b", "a c"))

    assert first is again
    assert other == ["a", "c"]
    assert parsed == ["a b", "a c"]


def test_parse_cache_keeps_separate_results_for_different_parsers() -> None:
    cache = ParseCache()

    assert (cache.cached(len)("abc"), cache.cached(str.upper)("abc")) == (3, "ABC")


def test_facts_script_removes_its_temporary_files_if_the_client_disconnects(tmp_path: Path) -> None:
    text = compose_script([Source("slow", "sleep 0.3; seq 99999", 5)], PASSING_PROBE).replace(
        "/run/pvefleet.", f"{tmp_path}/pvefleet."
    )
    with subprocess.Popen(["/bin/sh", "-s", "--", NONCE], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin
        assert process.stdout
        process.stdin.write(text.encode())
        process.stdin.close()
        process.stdout.close()
        process.wait(10)

    assert list(tmp_path.iterdir()) == []


def test_truncated_generated_pmxcfs_file_is_read_again(tmp_path: Path) -> None:
    (tmp_path / "cut").write_text('{\n"ids": {\n"100": { "no')
    (tmp_path / "whole").write_text('{\n"ids": {\n}\n\n}\n')
    grows = f"cd {tmp_path}; dd() {{ cat vmlist; mv whole vmlist 2>/dev/null || true; }}; mv cut vmlist\n"

    result = subprocess.run(
        ["/bin/sh", "-c", grows + read_generated("vmlist")], capture_output=True, text=True, check=True
    )

    assert result.stdout == '{\n"ids": {\n}\n\n}\n'


def test_reading_a_missing_generated_pmxcfs_file_fails(tmp_path: Path) -> None:
    result = subprocess.run(["/bin/sh", "-c", read_generated(f"{tmp_path}/none")], capture_output=True, check=False)

    assert result.returncode != 0
    assert b"No such file" in result.stderr


def count_processes(sources: list[Source]) -> int:
    """Return how many processes the script starts: a new PID namespace numbers them consecutively."""
    unshare = ["unshare", "--user", "--map-root-user", "--pid", "--fork"]
    next_pid = f"/bin/sh -s -- {NONCE}; /bin/sh -c 'echo $$' >&2; true"
    script = compose_script(sources, replace(PASSING_PROBE, seconds=HANG_TIMEOUT_SECONDS)).encode()
    result = subprocess.run([*unshare, "/bin/sh", "-c", next_pid], input=script, capture_output=True, check=True)
    assert all(answer.exit == 0 for answer in decode_answers(result.stdout, NONCE).by_name.values())
    return int(result.stderr) - len(["outer shell", "script", "echo"])


def test_the_script_starts_one_process_per_source_unless_inline_and_a_fixed_number_besides() -> None:
    kinds = list(product((20, 40, 50), (False, True), (False, True))) * 3
    sources = [
        Source(f"source-{number}", "cd / && cat /dev/null", seconds, needs_pmxcfs=needs_pmxcfs, quick=quick)
        for number, (seconds, needs_pmxcfs, quick) in enumerate(kinds)
    ]
    sources += [Source(f"inline-{number}", "cd /", 20, quick=True, inline=True) for number in range(5)]
    # mktemp (if /run is not writable), date, cat and rm; the probe; two sequences of quick sources; and
    # timeout with a supervisor for the probe and for two timeouts each with and without pmxcfs.
    fixed = 4 + 1 + 2 + 2 * 5

    assert len(kinds) < count_processes(sources) <= len(kinds) + fixed


@pytest.mark.parametrize("inline", [False, True])
@pytest.mark.parametrize(
    ("files", "expected"),
    [((), (3, b"")), (("record.old",), (0, b"")), (("nodes", "record"), (0, b"read\n"))],
    ids=["unmounted", "absent", "present"],
)
def test_if_listed_distinguishes_an_absent_file_from_an_unmounted_directory(tmp_path, files, expected, inline) -> None:
    for name in files:
        (tmp_path / name).touch()
    shell = if_listed("/etc/pve/record", "echo read").replace("/etc/pve", str(tmp_path))
    script = compose_script([Source("record", shell, 20, quick=True, inline=inline)], PASSING_PROBE).encode()

    result = subprocess.run(["/bin/sh", "-s", "--", NONCE], input=script, capture_output=True, check=True)

    answer = decode_answers(result.stdout, NONCE).by_name["record"]
    assert (answer.exit, answer.stdout) == expected


def test_long_sources_with_the_same_timeout_do_not_exceed_the_limit_of_an_argument() -> None:
    padding = "#" * 70_000
    sources = [Source(name, f"{padding}\necho {name}", 5) for name in ("first", "second")]

    script = compose_script(sources, Source("probe", "true", 5))
    output = subprocess.run(("sh", "-s", "nonce"), input=script.encode(), capture_output=True, check=True).stdout

    answers = decode_answers(output, "nonce").by_name
    assert [answers[name].stdout for name in ("first", "second")] == [b"first\n", b"second\n"]
