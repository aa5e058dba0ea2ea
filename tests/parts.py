"""How the tests are run: what every change waits for, and all of them in parts of about ten minutes on two cores.

``python -m tests.parts usual`` is ``make test``; without a word it runs all parts, with ``3`` one of them, and with
``count`` it says how many there are. All run, whichever fails.

Labs wait for corosync much of the time. What needs none runs beside them, with the processor time that they leave;
unless it has limits in real seconds.
Labs side by side can starve each other, so a failed lab test is retried once on its own. The final summary names each
test that passed only on that retry. In-memory tests are never retried.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryFile

ROOT = Path(__file__).parents[1]
LABS = os.environ.get("LABS", "2")
BEYOND_STORIES = "lab and (chained or not story)"
"""``make test`` has told the stories; those are told again from which other tests go on."""
LAB = ("-m", BEYOND_STORIES, "-n", LABS, "--no-loadscope-reorder", "--durations", "10", "--dist")
BY_FILE, BY_TEST = (*LAB, "loadfile"), (*LAB, "worksteal")
# They wait for limits of time most of the while, and nobody watches quorum there.
WAITING = tuple(option if option != LABS else str(2 * int(LABS)) for option in BY_TEST)
EMULATED_ZFS = (*BY_TEST, "-k", "not zfs")
REAL_ZFS = ("-m", BEYOND_STORIES, "-n", "0", "--dist", "no", "-k", "zfs")
"""A lab with real ZFS needs both cores."""
IN_MEMORY = ("-n", str(os.cpu_count() or 1), "--dist", "worksteal")
MOMENTS = ("-m", "not lab and not clocked and not alone", "--every-moment", *IN_MEMORY, "--timeout", "3600")
_CLOCKED = "clocked and not lab and not alone"
# Runs only while nobody else wants the processor, and writes down apart what has failed. Linux shares the processor
# among sessions first, and each node of a lab has its own: so this is one, too, with the least share.
_LAST = 'echo 19 >/proc/self/autogroup 2>/dev/null; exec chrt --idle 0 "$@"'
_APART = ("-o", "cache_dir=.pytest_cache/beside", "-o", "timeout=3600")
BESIDE = ("/bin/sh", "-c", _LAST, "beside", sys.executable, "-m", "pytest", *_APART)
_LAST_FAILED = ".pytest_cache/v/cache/lastfailed"
_TESTS_FAILED = 1


@dataclass(frozen=True)
class Part:
    """Some files of tests.

    Attributes:
        proves: what they prove, in the words of docs/development.md.
        files: which; of a folder those that no other part names.
        options: how pytest runs them.
        only: those tests alone that have one of these words in their names.
    """

    proves: str
    files: tuple[str, ...]
    options: tuple[str, ...] = BY_FILE
    only: tuple[str, ...] = ()

    @property
    def argv(self) -> tuple[str, ...]:
        """Pytest's arguments."""
        only = ("-k", " or ".join(self.only)) if self.only else ()
        others = [file for part in PARTS if part is not self for file in part.files if file not in self.files]
        return (*self.options, *only, *self.files, *(f"--ignore={file}" for file in others if self not in USUAL))

    @property
    def on_labs(self) -> bool:
        """Whether it needs any."""
        return BEYOND_STORIES in self.options or "story" in self.options

    @property
    def timed(self) -> bool:
        """Whether it measures, and nothing may run beside it."""
        return "alone" in self.options

    @property
    def patient(self) -> bool:
        """Whether it does with the processor time that others leave."""
        return not (self.on_labs or self.timed or _CLOCKED in self.options)


def _system(*names: str) -> tuple[str, ...]:
    return tuple(f"tests/system/test_{name}.py" for name in names)


_EDITS, _STEPS = _system("faults_in_edits"), _system("killed_at_every_step")
_BOOKS = _system("every_runbook")
_HISTORIES, _SCENARIOS = "tests/campaign/test_histories.py", "tests/campaign/test_scenarios.py"
_OF_CLUSTERS = tuple(f"tests/{room}" for room in ("joining", "certificates", "evidence", "engine"))
_OF_GUESTS = tuple(
    f"tests/{room}" for room in ("guests", "guest_power", "snapshots", "replication", "failover", "views")
)
PARTS: tuple[Part, ...] = (
    Part("the lab behaves as Proxmox VE does", ("tests/lab", "tests/fleet")),
    Part("reports, guests and replication, also with nodes dead, cut off, frozen or hung", ("tests/system",)),
    Part(
        "HA with its rules and fencing; nodes switched on; the page for an emergency",
        _system("ha", "ha_recover", "ha_rules", "ha_groups", "ha_guests", "power_on", "emergency_page")
        + _system("stale_locks"),
    ),
    Part(
        "corosync changed, with faults; votes set by hand", _system("corosync_changes", "expected", "expected_qdevice")
    ),
    Part("corosync restarted, with faults and under HA", _system("faults_in_restarts", "restart_under_ha", "runs")),
    Part("clusters that grow and shrink", _system("join", "preflight", "qdevice", "removal", "two_nodes", "wizard")),
    Part("a fault while a link is tested, a node refreshed, or votes lowered", _system("faults_in_changes"), WAITING),
    Part("a fault while an edit of corosync.conf is staged", _EDITS, WAITING, ("stage", "arm", "disk_that")),
    Part("a fault while it is written, or later", _EDITS, WAITING, ("write", "cancel", "reload")),
    Part("changes of links killed at every step", _STEPS, BY_TEST, ("change-link", "add-link")),
    Part(
        "other changes around corosync killed at every step",
        _STEPS,
        BY_TEST,
        ("set-totem", "remove-link", "test-link", "refresh-node", "expected"),
    ),
    Part("changes on five nodes, undisturbed and killed", _system("five_nodes"), BY_TEST),
    Part(
        "snapshots, on every storage and by hundreds",
        _system("snapshots", "snapshots_by_storage", "snapshots_cut_off", "many_snapshots", "nightly_snapshots")
        + _system("rollback"),
    ),
    Part(
        "the package, the single file and the agent",
        _system("package", "deb", "macos", "bundle", "agent", "was_running"),
    ),
    Part(
        "a fault while a node is drained",
        _system("drain_faults", "drain_slow_guests", "suspend_rules", "target_checks"),
        BY_TEST,
    ),
    Part(
        "drains, reboots and updates",
        _system("maintenance", "moving_many", "site_power", "auto_start", "update"),
        BY_TEST,
    ),
    Part("HA's commands on Proxmox VE 8, 9.0 and mixed", _system("ha_releases"), BY_TEST),
    Part("HA disarmed where Proxmox VE has no command for it", _system("ha_disarm_old"), BY_TEST),
    Part(
        "joins killed at every moment, in memory",
        ("tests/joining/test_join.py", "tests/joining/test_join_with_a_qdevice.py"),
        MOMENTS,
    ),
    Part("changes of corosync killed at every moment, in memory", ("tests/corosync",), MOMENTS),
    Part("other changes of a cluster killed at every moment, in memory", _OF_CLUSTERS, MOMENTS),
    Part(
        "changes of guests killed at every moment, in memory",
        _OF_GUESTS,
        MOMENTS,
    ),
    Part("drains and reboots killed at every moment, in memory", ("tests/drain",), MOMENTS),
    Part("changes of HA killed at every moment, in memory", ("tests/ha",), MOMENTS),
    Part(
        "a million mutations of what the parsers read",
        ("tests/parsers",),
        ("-k", "mutated", "--mutations", "1000000", "--timeout", "1800", "-n", "auto"),
    ),
    Part(
        "runbooks for quorum, corosync and certificates, by the tool and by paper",
        _BOOKS + _system("runbook_conditions"),
        BY_TEST,
        ("for_the_cluster", "runbook_conditions"),
    ),
    Part(
        "runbooks for nodes that are lost, restored and replaced, by the tool and by paper",
        _BOOKS,
        BY_TEST,
        ("for_a_node",),
    ),
    Part("runbooks for guests and storage, by the tool and by paper", _BOOKS, BY_TEST, ("for_guests",)),
    Part(
        "runbooks for planned work, by the tool and by paper; a rehearsal on a lab like another",
        _BOOKS,
        BY_TEST,
        ("for_planned_work", "is_rehearsed"),
    ),
    Part("every source times out for every report, plan and runbook, in memory", ("tests/unknown",), MOMENTS),
    Part("alerts for a dead node and during a rolling reboot", _system("alert_faults"), BY_TEST),
    Part("alerts from each side of a partition", _system("alert_partition"), BY_TEST),
    Part(
        "real Ceph: its findings, and reboots of its nodes",
        (*_system("ceph_findings", "maintenance_ceph"), "tests/lab/test_ceph_lab.py"),
    ),
    Part("real Ceph: its runbooks by the tool", _system("ceph_runbooks"), BY_FILE, ("tool", "each_condition")),
    Part("real Ceph: its runbooks by paper", _system("ceph_runbooks"), BY_FILE, ("paper",)),
    Part("variants of lost-node", _system("lost_node_ha"), BY_TEST),
    Part("variants of replace-node, also with real Ceph", _system("node_replacement"), BY_TEST),
    Part("variants of the runbooks for guests", _system("guest_runbook_variants"), BY_TEST),
    Part("variants of the runbooks for planned work, also with real Ceph", _system("planned_work_variants"), BY_TEST),
    Part("variants of the runbooks for quorum", _system("quorum_runbooks"), BY_TEST),
    Part(
        "full disks, hung mounts, network faults and reboot causes",
        _system("host_storage", "console_runbooks", "node_why"),
    ),
    Part(
        "database repair, and restores of nodes and guests",
        _system("database", "node_restore", "guest_backups", "guest_restore", "restore_test"),
    ),
    Part("a cluster rebuilt from one file, also with pvefleet killed", _system("cluster_lost"), BY_TEST),
    Part(
        "repairs and restores killed at every moment, in memory",
        ("tests/database", "tests/node_restore", "tests/guest_restore"),
        MOMENTS,
    ),
    Part("the crash campaign on emulated ZFS", (_HISTORIES, _SCENARIOS), EMULATED_ZFS),
    Part(
        "real ZFS: command sequences and fixed scenarios", ("tests/lab/pve/test_zfs_sequences.py", _SCENARIOS), REAL_ZFS
    ),
    Part("real ZFS: the crash campaign", (_HISTORIES,), REAL_ZFS),
)


def _together(options: tuple[str, ...]) -> Part:
    numbers, parts = zip(*((at, part) for at, part in enumerate(PARTS, 1) if part.options == options), strict=True)
    files = dict.fromkeys(file for part in parts for file in part.files)
    return Part(f"of all tests: part {', '.join(map(str, numbers))}", tuple(files), options)


WHOLE = tuple(_together(options) for options, _ in Counter(part.options for part in PARTS).most_common())
"""All parts, those in one run that are run alike: at the end of each run a lab waits for the other's last test."""


def _with_mark(mark: str) -> tuple[str, ...]:
    """The files that have it: to look into no others takes seconds less."""
    files = [path for path in sorted((ROOT / "tests").rglob("test_*.py")) if path.parent.name != "architecture"]
    return tuple(str(path.relative_to(ROOT)) for path in files if f"pytest.mark.{mark}" in path.read_text())


def _by_lab(file: str) -> tuple[bool, bool, str]:
    """Stories that have a lab of their own come first; those that share one follow each other, to start few."""
    text = (ROOT / file).read_text()
    return "shared(" in text or "indirect=True" in text, "lab_ha import" in text, file


USUAL: tuple[Part, ...] = (
    Part(
        "each command that changes something, by its own story on a lab",
        tuple(sorted(_with_mark("story"), key=_by_lab, reverse=True)),
        ("-m", "story", *BY_FILE[2:]),
    ),
    Part("all that needs no lab", ("tests",), ("-m", "not lab and not clocked and not alone", "--sample", *IN_MEMORY)),
    Part("what waits in real seconds", _with_mark("clocked"), ("-m", _CLOCKED, "-n", "4", "--dist", "worksteal")),
    Part("what is timed", _with_mark("alone"), ("-m", "alone")),
)
"""What every change waits for."""


def run(part: Part, retried: list[str]) -> bool:
    """Run a part and return whether it passed. Add the lab tests that passed only on a retry to *retried*."""
    print(f"\n=== {part.proves}", flush=True)
    pytest = [sys.executable, "-m", "pytest", *part.argv]
    if not part.on_labs:
        return subprocess.run(pytest, cwd=ROOT, check=False).returncode == 0
    # Failures of earlier runs must be neither retried nor reported.
    (ROOT / _LAST_FAILED).unlink(missing_ok=True)
    code = subprocess.run(pytest, cwd=ROOT, check=False).returncode
    if code != _TESTS_FAILED:
        return code == 0
    failed = _failed_tests()
    code = subprocess.run([*pytest, "-n", "0", "--again"], cwd=ROOT, check=False).returncode
    retried += sorted(failed - _failed_tests())
    return code == 0


def _failed_tests() -> set[str]:
    """Return the tests that pytest has recorded as failed."""
    record = ROOT / _LAST_FAILED
    return set(json.loads(record.read_text())) if record.exists() else set()


def run_beside(part: Part, running: list[subprocess.Popen[bytes]]) -> bool:
    """Run a part with the processor time that others leave, and print what it says once it has ended.

    Ctrl-C does not reach a session of its own: whoever is interrupted ends what is *running*.
    """
    with TemporaryFile() as said:
        argv = [*BESIDE, *part.argv]
        with subprocess.Popen(argv, cwd=ROOT, stdout=said, stderr=subprocess.STDOUT, start_new_session=True) as one:
            running.append(one)
        said.seek(0)
        print(f"\n=== {part.proves}\n{said.read().decode(errors='replace')}", flush=True)
    return one.returncode == 0


def run_all(parts: Sequence[Part]) -> bool:
    """Run parts: one after another those that cannot wait, beside them those that can, and last what is timed."""
    first = [part for part in parts if not part.patient and not part.timed]
    others = [part for part in parts if first and part.patient]
    running: list[subprocess.Popen[bytes]] = []
    retried: list[str] = []
    with ThreadPoolExecutor(1) as beside:
        started = [(part, beside.submit(run_beside, part, running)) for part in others]
        try:
            well = {part: run(part, retried) for part in first}
            well |= {part: done.result() for part, done in started}
        except BaseException:
            for _, later in started:
                later.cancel()
            for one in running:
                if one.poll() is None:
                    os.killpg(one.pid, signal.SIGTERM)
            raise
    well |= {part: run(part, retried) for part in parts if part not in well}
    for test in retried:
        print(f"passed only on a retry: {test}")
    for part in parts:
        if not well[part]:
            print(f"failed: {part.proves}")
    return all(well.values())


def main(asked: Sequence[str]) -> int:
    """Run what was asked for; the exit code is that of a test run."""
    if list(asked) == ["count"]:
        print(len(PARTS))
        return 0
    if list(asked) == ["usual"]:
        return 0 if run_all(USUAL) else 1
    every = [str(number) for number in range(1, len(PARTS) + 1)]
    if unknown := [word for word in asked if word not in every]:
        print(f"no part {', '.join(unknown)}: there are 1 to {len(PARTS)}", file=sys.stderr)
        return 2
    return 0 if run_all([PARTS[int(word) - 1] for word in asked] or WHOLE) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
