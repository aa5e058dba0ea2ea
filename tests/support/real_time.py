"""A pytest plugin that removes real deadlines from every test without the marker ``lab`` or ``clocked``.

A busy host can stall a process for longer than the product's timeouts. In these tests, therefore, ``timeout`` in shell
scripts, local commands, the fan-out and ``wait_until`` do not expire, and the liveness probes refuse to start. A test
that needs one of these deadlines fails on every run until it is marked ``clocked``.

Not covered: ``subprocess.Popen``, scripts with a PATH of their own, socket timeouts, and the ages of real files.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Generator, Mapping
from typing import Any

import pytest

from pvefleet.cli.evidence.watch import BackgroundQuery
from pvefleet.cli.fleet import Fleet
from pvefleet.transport.local import LocalNode
from tests.support import waiting
from tests.support.waiting import HANG_TIMEOUT_SECONDS, UNTIMED_PROGRAMS

_MARKERS = ("lab", "clocked")
_NODE_PATH = "/usr/local/sbin:/usr/local/bin:"
"""The start of the PATH that the product's scripts set."""
_TIMEOUT_CALL = re.compile(r"timeout [-\d$\"]")

_run_process, _run_locally, _fan_out = subprocess.run, LocalNode.run, Fleet.fan_out


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Run the test and its fixtures without real deadlines, unless it has a marker or uses real nodes."""
    with pytest.MonkeyPatch.context() as patch:
        if not any(map(item.get_closest_marker, _MARKERS)) and not item.config.getoption("hosts", None):
            patch.setattr(subprocess, "run", _run_process_untimed)
            patch.setattr(subprocess, "call", lambda args, **options: _run_process_untimed(args, **options).returncode)
            patch.setattr(LocalNode, "run", _run_locally_untimed)
            patch.setattr(Fleet, "fan_out", _fan_out_untimed)
            patch.setattr(BackgroundQuery, "wake", _refuse_probes)
            patch.setattr(waiting, "MIN_SECONDS", HANG_TIMEOUT_SECONDS)
        return (yield)


def _untimed(script: Any) -> Any:
    """Return an argument or input with the untimed programs on the PATH that it sets, if it calls ``timeout``."""
    if isinstance(script, bytes):
        return os.fsencode(_untimed(os.fsdecode(script)))
    if isinstance(script, str) and _TIMEOUT_CALL.search(script):
        return script.replace(_NODE_PATH, f"{UNTIMED_PROGRAMS}:{_NODE_PATH}")
    return script


def _with_untimed_path(environment: Mapping[str, str]) -> dict[str, str]:
    return {**environment, "PATH": f"{UNTIMED_PROGRAMS}:{environment.get('PATH', os.defpath)}"}


def _run_process_untimed(args: Any, **options: Any) -> subprocess.CompletedProcess[Any]:
    options["env"] = _with_untimed_path(os.environ if options.get("env") is None else options["env"])
    options["input"] = _untimed(options.get("input"))
    return _run_process(list(map(_untimed, args)) if isinstance(args, list | tuple) else _untimed(args), **options)


def _run_locally_untimed(node: LocalNode, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> Any:
    return _run_locally(
        node, tuple(map(_untimed, argv)), timeout=max(timeout, HANG_TIMEOUT_SECONDS), stdin=_untimed(stdin)
    )


def _fan_out_untimed(*arguments: Any, seconds: float, **options: Any) -> Any:
    return _fan_out(*arguments, seconds=max(seconds, HANG_TIMEOUT_SECONDS), **options)


def _refuse_probes(*_arguments: Any, **_options: Any) -> None:
    pytest.fail("liveness probes run in real time: set Stage.proofs instead, or mark the test as clocked")
