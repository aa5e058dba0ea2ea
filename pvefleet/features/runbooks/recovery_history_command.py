"""When each guest was last recovered on another node, according to run journals and this workstation's rehearsals."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.engine.journal import run_state
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.run_effects import effect_of
from pvefleet.engine.timeline import unix_time
from pvefleet.features.drill.predict import PastRecovery
from pvefleet.transport.environment import Environment

FORMAT = 1


def last_failovers(runs: Iterable[KnownRun], *, since: float | None = None) -> dict[int, PastRecovery]:
    """Return the last failover of each guest. It includes the duration if *since*, the time of the loss, is given."""
    proofs: dict[int, PastRecovery] = {}
    for run in sorted(runs, key=lambda run: run.header.id):
        if (guests := effect_of(run).moved_guests) and run_state(run.entries) is RunState.DONE:
            at = run.entries[-1].at
            proof = PastRecovery(at, None if since is None else round(unix_time(at) - since))
            proofs |= dict.fromkeys(guests, proof)
    return proofs


def _file(environment: Environment) -> Path:
    return environment.state_directory() / "rehearsals"


def record_rehearsal(
    environment: Environment, cluster: ClusterFingerprint, runbook: str, recoveries: Mapping[int, PastRecovery]
) -> None:
    """Record a successful rehearsal. Raise OSError if the file cannot be written."""
    guests = {str(vmid): proof.seconds for vmid, proof in recoveries.items()}
    record = {"format": FORMAT, "authkey": cluster.authkey, "runbook": runbook, "at": environment.timestamp()}
    _file(environment).parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    with _file(environment).open("a", encoding="utf-8") as file:
        file.write(f"\n{json.dumps(record | {'guests': guests})}\n")


def last_rehearsals(environment: Environment, cluster: ClusterFingerprint) -> dict[int, PastRecovery]:
    """Return the last rehearsal of each guest of this cluster. Damaged lines are ignored."""
    proofs: dict[int, PastRecovery] = {}
    with suppress(OSError):
        for line in _file(environment).read_text(encoding="utf-8", errors="replace").splitlines():
            with suppress(ValueError, LookupError, TypeError, AttributeError):
                record = json.loads(line)
                if record["format"] == FORMAT and record["authkey"] == cluster.authkey:
                    proofs |= {
                        int(vmid): PastRecovery(str(record["at"]), int(took)) for vmid, took in record["guests"].items()
                    }
    return proofs
