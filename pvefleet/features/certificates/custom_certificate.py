"""``cluster.cert-set`` and ``cluster.cert-delete``: install or remove a custom certificate for pveproxy.

The private key is piped to the node, into a file on tmpfs that exists only while ``pvenode`` reads it. The script
checks that the key matches the certificate, because ``pvenode`` does not.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from pvefleet.engine import expected_findings, guard
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import NothingToDo, Procedure, Secrets, Traits
from pvefleet.engine.steps import ActionStep, Revert
from pvefleet.features.certificates import checks
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster

_SECONDS = 60.0
_KEY = "the private key"

_SET = f"""\
set -u
umask 077
dir=$(mktemp -d /run/pvefleet-certificate.XXXXXX) || exit {REFUSED}
trap 'rm -rf "$dir"' EXIT
trap 'exit 1' HUP INT TERM
cat >"$dir/key"
printf '%s' "$1" >"$dir/chain"
of_key=$(openssl pkey -pubout -passin pass: -in "$dir/key" 2>/dev/null)
if [ -z "$of_key" ] || [ "$of_key" != "$(openssl x509 -noout -pubkey -in "$dir/chain")" ]; then
  echo "the private key does not match the certificate, or is protected by a passphrase"
  exit {REFUSED}
fi
pvenode cert set "$dir/chain" "$dir/key" --force 1 --restart 1
"""

_RESTORE = f"""\
set -u
[ -n "$1" ] || exec pvenode cert delete 1
name=$(uname -n)
for folder in $(ls -r {guard.BACKUPS}); do
  old={guard.BACKUPS}/$folder/etc/pve/nodes/${{name%%.*}}/pveproxy-ssl
  [ -r "$old.pem" ] || continue
  if [ "$(openssl x509 -noout -fingerprint -sha256 -in "$old.pem" | cut -d = -f 2)" = "$1" ]; then
    exec pvenode cert set "$old.pem" "$old.key" --force 1 --restart 1
  fi
done
echo "the previous certificate was not found in any backup on this node"
exit {REFUSED}
"""


@dataclass(frozen=True, slots=True)
class CustomCertificatePremise:
    """The fingerprint of the current custom certificate; empty if there is none."""

    before: str


def restore_certificate_step(node: str, before: str) -> ActionStep:
    """Return the step that restores the custom certificate *before* from the node's backup; empty removes it."""
    command = Command(
        node,
        ("/bin/sh", "-c", _RESTORE, "pvefleet-certificate", before),
        _SECONDS,
        note="pvenode cert set, from the backup" if before else "pvenode cert delete",
        may_refuse=True,
    )
    return _serve_step(f"put-back/{node}", f"restore the previous certificate on {node}", command, wanted=before)


def _serve_step(step: str, title: str, command: Command, *, wanted: str, undo: ActionStep | None = None) -> ActionStep:
    """Return a step that makes pveproxy serve the custom certificate *wanted*, or the node certificate if empty."""
    node = command.node
    return ActionStep(
        id=step,
        title=title,
        gate=(partial(cluster_health.is_pmxcfs_writable, node=node),),
        act=(command,),
        done=(partial(checks.has_custom_certificate, node=node, wanted=wanted),),
        settled=(partial(checks.proxy_serves_certificate, node=node),),
        timeout=20.0,
        expects=expected_findings.certificate_change(node),
        revert=Revert.on_undo(undo) if undo else None,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class SetCertificate(Procedure[CustomCertificatePremise]):
    """Install a custom certificate on a node, and make its pveproxy serve the certificate.

    Attributes:
        chain: the certificate followed by its chain, as PEM.
        fingerprint: the certificate's fingerprint.
        about: the certificate's names and expiry date, for display.
        key: the file on the workstation with the private key.
    """

    name = "cluster.cert-set"
    traits = Traits(keeps_backup=True, status_task="cluster.certs", next_task="cluster.certs")

    node: str
    chain: str
    fingerprint: str
    about: str
    key: str

    @property
    def summary(self) -> str:
        return f"install the custom certificate for {self.about} on {self.node}"

    @property
    def secrets(self) -> Secrets:
        return {_KEY: self.key}

    def premise(self, cluster: Cluster) -> CustomCertificatePremise:
        return CustomCertificatePremise(checks.certificate_fingerprint(cluster, self.node))

    def lanes(self, premise: CustomCertificatePremise) -> Iterator[Lane]:
        command = Command(
            self.node,
            ("/bin/sh", "-c", _SET, "pvefleet-certificate", self.chain),
            _SECONDS,
            note="check that the key matches the certificate; pvenode cert set CERTIFICATE KEY --force 1 --restart 1",
            may_refuse=True,
            stdin_prompt=_KEY,
        )
        undo = restore_certificate_step(self.node, premise.before)
        yield Lane((_serve_step(f"set/{self.node}", self.summary, command, wanted=self.fingerprint, undo=undo),))


@dataclass(frozen=True, slots=True)
class DeleteCertificate(Procedure[CustomCertificatePremise]):
    """Remove a node's custom certificate, so that its pveproxy serves the node certificate again."""

    name = "cluster.cert-delete"
    traits = Traits(keeps_backup=True, status_task="cluster.certs", next_task="cluster.certs")

    node: str

    @property
    def summary(self) -> str:
        return f"remove the custom certificate from {self.node}"

    def premise(self, cluster: Cluster) -> CustomCertificatePremise:
        before = checks.certificate_fingerprint(cluster, self.node)
        if not before:
            raise NothingToDo(f"{self.node} has no custom certificate")
        return CustomCertificatePremise(before)

    def lanes(self, premise: CustomCertificatePremise) -> Iterator[Lane]:
        command = Command(self.node, ("pvenode", "cert", "delete", "1"), _SECONDS)
        title = f"remove the custom certificate from {self.node}, so that pveproxy serves the node certificate"
        undo = restore_certificate_step(self.node, premise.before)
        yield Lane((_serve_step(f"delete/{self.node}", title, command, wanted="", undo=undo),))
