"""On a lab, a drain reads what a guest needs from the target nodes, also when pvesm is slow."""

from __future__ import annotations

import pytest

from lab.client import Lab
from tests.support.scenarios.lab_ha import LabHa, ha, lab_cluster
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

TARGETS = ("pve01", "pve02")
_CREATE = """
mkdir -p /var/lib/vz/snippets /srv/shop && printf '#!/bin/sh\\n' >/var/lib/vz/snippets/hook.sh &&
chmod +x /var/lib/vz/snippets/hook.sh
"""
_CONFIGURE = """
config=/etc/pve/local/lxc/105.conf
text=$(cat $config) && printf '%s\\n' 'hookscript: local:snippets/hook.sh' \
  'lxc.mount.entry: /srv/shop srv none bind,create=dir 0 0' "$text" >$config
"""
_SLOW_PVESM = """
printf '#!/bin/sh\\nsleep 10; exec /usr/sbin/pvesm "$@"\\n' >/usr/local/sbin/pvesm && chmod +x /usr/local/sbin/pvesm
"""
_CLEAN_UP = """
rm -rf /usr/local/sbin/pvesm /var/lib/vz/snippets/hook.sh /srv/shop
config=/etc/pve/local/lxc/105.conf
[ ! -e $config ] || { text=$(grep -v '^hookscript:\\|^lxc.mount.entry:' $config) && printf '%s\\n' "$text" >$config; }
"""


def test_drain_plans_a_container_only_for_a_node_with_its_hookscript_and_bind_mount(
    operator: Operator, lab: Lab, ha: LabHa
) -> None:
    def shell(node: str, script: str) -> None:
        result = lab.exec(node, ["sh", "-c", script])
        assert result[0] == 0, result

    def planned() -> dict[str, str]:
        rows = operator.fab("node.drain", "pve03", "--plan", "--json").document["guests"]
        (row,) = (row for row in rows if row["guest"] == 105)
        return {"target": row["target"], "why": row["why"]}

    try:
        shell("pve03", _CREATE)
        shell("pve03", _CONFIGURE)
        assert planned() == {
            "target": "",
            "why": "hookscript needs local:snippets/hook.sh, which does not exist on pve01",
        }

        shell("pve02", _CREATE)
        for node in TARGETS:
            shell(node, _SLOW_PVESM)
        report = operator.fab("node.drain", "pve03", "--plan", "--json").document

        assert "FOV-W-0026" not in {finding["code"] for finding in report["findings"]}
        assert [row["target"] for row in report["guests"] if row["guest"] == 105] == ["pve02"]
    finally:
        for node in lab.names:
            lab.exec(node, ["sh", "-c", _CLEAN_UP])
