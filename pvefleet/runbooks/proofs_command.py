"""When guests have last run on elsewhere: by the failovers that journals know, and the rehearsals of this machine."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from pvefleet.cluster.run import RunState
from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.engine.copies import KnownRun
from pvefleet.engine.journal import state
from pvefleet.engine.timeline import moment
from pvefleet.fleet.environment import Environment
from pvefleet.runbooks.drill import Proof

FORMAT = 1


def failovers(runs: Iterable[KnownRun], *, since: float | None = None) -> dict[int, Proof]:
    """Return the last failover of each guest; with its seconds where it is known *since* when its node was lost."""
    found: dict[int, Proof] = {}
    for run in sorted(runs, key=lambda one: one.header.id):
        if run.header.procedure == "guest.failover" and state(run.entries) is RunState.DONE:
            at = run.entries[-1].at
            proof = Proof(at, None if since is None else round(moment(at) - since))
            found |= {int(one["vmid"]): proof for one in json.loads(run.header.premise)["going"]}
    return found


def _file(environment: Environment) -> Path:
    return environment.state_folder() / "rehearsals"


def keep(environment: Environment, cluster: ClusterFingerprint, runbook: str, proofs: Mapping[int, Proof]) -> None:
    """Write down a rehearsal that has ended well; raises OSError."""
    guests = {str(vmid): one.seconds for vmid, one in proofs.items()}
    said = {"format": FORMAT, "authkey": cluster.authkey, "runbook": runbook, "at": environment.timestamp()}
    _file(environment).parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    with _file(environment).open("a", encoding="utf-8") as file:
        file.write(f"\n{json.dumps(said | {'guests': guests})}\n")


def rehearsed(environment: Environment, cluster: ClusterFingerprint) -> dict[int, Proof]:
    """Return the last rehearsal of each guest of this cluster. A line that is damaged proves nothing."""
    found: dict[int, Proof] = {}
    with suppress(OSError):
        for line in _file(environment).read_text(encoding="utf-8", errors="replace").splitlines():
            with suppress(ValueError, LookupError, TypeError, AttributeError):
                said = json.loads(line)
                if said["format"] == FORMAT and said["authkey"] == cluster.authkey:
                    found |= {int(vmid): Proof(str(said["at"]), int(took)) for vmid, took in said["guests"].items()}
    return found
