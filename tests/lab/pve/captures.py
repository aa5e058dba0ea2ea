"""Helpers that run commands on lab nodes and compare the results with captures from real Proxmox VE nodes."""

from __future__ import annotations

import re
import time
from dataclasses import dataclass
from pathlib import Path

from lab.client import Lab
from tests.support.waiting import poll_until

CAPTURES = Path(__file__).parent / "fixtures"
MASKS = [
    (r"pve0?(\d)", r"pve\1"),
    (r"\b10\.\d+\.0\.1?([1-9])\b", r"10.0.0.\1"),
    (r"gxtest|\blab\b", "CLUSTER"),
    (r"(?m)^(Date: +|Ring ID: +|Config Version: +).*$", r"\1*"),
    (r"\.tmp\.\d+", ".tmp.*"),
    (r"/sed\w{6}", "/sed*"),
    (r"(?m)^(\s+\d+ \S+ +(?:running|stopped) .*?)[1-9][\d ]{9}$", r"\1*"),
    (r"[A-Z][a-z]{2} [ \d]\d \d\d:\d\d|[A-Z][a-z]{2} [ \d]\d  \d{4}", "TIME"),
    (r"kernel: [^)]+", "kernel: *"),
    (r"(?m)^time.*$", ""),
]


@dataclass(frozen=True, slots=True)
class Capture:
    """A command that was run on a real Proxmox VE node, with its output and exit code."""

    command: str
    out: str
    err: str
    code: int

    @classmethod
    def read(cls, case: str) -> Capture:
        parts = [(CAPTURES / f"{case}.{kind}").read_text() for kind in ("cmd", "out", "err", "rc")]
        return cls(parts[0].strip(), parts[1], parts[2], int(parts[3]))


@dataclass(frozen=True, slots=True)
class Shell:
    """A runner for shell scripts on the nodes of a lab."""

    lab: Lab

    def run(self, node: str, script: str, *, timeout: float = 60.0) -> tuple[int, str, str]:
        code, out, err = self.lab.exec(node, ["bash", "-c", script], timeout=timeout)
        return code, out.decode(), err.decode()

    def out(self, node: str, script: str) -> str:
        """Run *script*, assert that it succeeds, and return its standard output."""
        code, out, err = self.run(node, script)
        assert code == 0, f"{script}: exit {code}: {err}"
        return out

    def ok(self, node: str, script: str) -> bool:
        return self.run(node, script)[0] == 0

    def until(self, node: str, script: str, *, seconds: float = 30.0) -> str:
        """Retry *script* until it succeeds, for at most *seconds*, and return its standard output."""
        code, out, err = poll_until(
            lambda: self.run(node, script), lambda result: result[0] == 0, seconds, min_pause=0.1
        )
        assert code == 0, f"{script} never succeeded on {node}: {err}"
        return out


def mask_cluster_details(text: str) -> str:
    """Mask the parts of *text* that differ between clusters, such as names, addresses and times."""
    for pattern, replacement in MASKS:
        text = re.sub(pattern, replacement, text)
    return text


def with_lab_node_names(command: str) -> str:
    """Replace the node names in a captured command with those of the lab."""
    return re.sub(r"\bpve(\d)\b", r"pve0\1", command)


def assert_matches_capture(shell: Shell, node: str, case: str, *, seconds: float = 0.0) -> None:
    """Run a captured command on a node and compare its output, errors and exit code with the capture.

    Args:
        shell: the lab's shell.
        node: the node to run the command on.
        case: the name of the capture.
        seconds: how long to retry. The captured cluster had settled, and the lab may need time to do so.
    """
    genuine, deadline = Capture.read(case), time.monotonic() + seconds
    expected = (mask_cluster_details(genuine.out).splitlines(), mask_cluster_details(genuine.err), genuine.code)
    while True:
        code, out, err = shell.run(node, with_lab_node_names(genuine.command))
        actual = (mask_cluster_details(out).splitlines(), mask_cluster_details(err), code)
        if actual == expected or time.monotonic() >= deadline:
            break
        time.sleep(0.2)
    assert actual[0] == expected[0]
    assert actual[1:] == expected[1:]
