"""The CPU flags that a named QEMU CPU model requires of the host. QEMU does not start a VM if one is missing.

Only flags that every version of a model certainly has are listed, because one flag too many would exclude a node that
can run the VM. The flag names are those of ``/proc/cpuinfo``.
"""

from __future__ import annotations

import re
from functools import lru_cache

_V2 = frozenset({"cx16", "lahf_lm", "popcnt", "sse4_1", "sse4_2", "ssse3"})
_V3 = _V2 | {"abm", "avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "movbe", "xsave"}
_V4 = _V3 | {"avx512f", "avx512bw", "avx512cd", "avx512dq", "avx512vl"}

_WESTMERE = _V2 | {"aes"}
_SANDY_BRIDGE = _WESTMERE | {"avx", "pclmulqdq", "xsave"}
_HASWELL = _SANDY_BRIDGE | {"avx2", "bmi1", "bmi2", "fma", "invpcid", "movbe", "pcid"}
_BROADWELL = _HASWELL | {"adx", "rdseed", "smap"}
_SKYLAKE = _BROADWELL | {"avx512f", "avx512bw", "avx512cd", "avx512dq", "avx512vl"}
_CASCADELAKE = _SKYLAKE | {"avx512_vnni"}
_EPYC = _V3 | {"adx", "aes", "clflushopt", "misalignsse", "rdseed", "sha_ni", "smap", "sse4a"}
_MILAN = _EPYC | {"invpcid", "pcid"}

_MODELS = {
    "x86-64-v2": _V2,
    "x86-64-v2-AES": _V2 | {"aes"},
    "x86-64-v3": _V3,
    "x86-64-v4": _V4,
    "Nehalem": _V2,
    "Westmere": _WESTMERE,
    "SandyBridge": _SANDY_BRIDGE,
    "IvyBridge": _SANDY_BRIDGE | {"f16c", "fsgsbase", "rdrand", "smep"},
    "Haswell": _HASWELL,
    "Broadwell": _BROADWELL,
    "Skylake-Client": _BROADWELL,
    "Skylake-Server": _SKYLAKE,
    "Cascadelake-Server": _CASCADELAKE,
    "Cooperlake": _CASCADELAKE | {"avx512_bf16"},
    "Icelake-Server": _CASCADELAKE | {"avx512_bitalg", "avx512_vbmi2", "gfni", "vaes", "vpclmulqdq"},
    "EPYC": _EPYC,
    "EPYC-Rome": _EPYC,
    "EPYC-Milan": _MILAN,
    "EPYC-Genoa": _MILAN | {"avx512f", "avx512_vnni", "avx512_bf16"},
}
_VARIANT = re.compile(r"(?:-noTSX|-IBRS|-IBPB|-v[0-9]+)+")
"""Suffixes for variants of a model with added mitigations or removed features."""
_MODELS_WITH_TSX = frozenset(
    {"Haswell", "Broadwell", "Skylake-Client", "Skylake-Server", "Cascadelake-Server", "Icelake-Server"}
)
"""Models whose first version has TSX, which newer microcode disables on the physical CPUs."""


@lru_cache(maxsize=256)
def required_cpu_flags(model: str) -> frozenset[str]:
    """Return the host CPU flags that *model* requires; none for an unknown model or one that adapts to the host."""
    if model in _MODELS:
        return _MODELS[model] | ({"hle", "rtm"} if model in _MODELS_WITH_TSX else frozenset())
    family = _VARIANT.sub("", model)
    tsx_flags = {"hle", "rtm"} if model == f"{family}-IBRS" and family in _MODELS_WITH_TSX else frozenset[str]()
    return _MODELS.get(family, frozenset()) | tsx_flags
