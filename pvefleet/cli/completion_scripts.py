"""Shell completion scripts. Each script calls the program with the command line up to the cursor.

The scripts work for any ``fab`` or ``inv``: in another project's directory, Invoke provides the completions.
"""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.program import with_program_name

_BASH = r"""# for ~/.bashrc: eval "$(pvefleet completion bash)"
_complete_pvefleet() {
    local line=${COMP_LINE:0:COMP_POINT} word one
    word=${line##*[[:space:]]}
    COMPREPLY=()
    while IFS= read -r one; do
        # bash splits words at @ and =, and a reply replaces only the last part
        [[ $one != "$word"* ]] || COMPREPLY+=("${one#"${word%"$2"}"}")
    done < <("${1/#\~/$HOME}" --complete -- "$line" 2>/dev/null)
    # bash 3.2 on macOS has no compopt
    [[ ${COMPREPLY[0]} != *= ]] || compopt -o nospace 2>/dev/null || true
}
complete -o default -F _complete_pvefleet fab inv pvefleet
"""

_ZSH = r"""# for ~/.zshrc: source <(pvefleet completion zsh)
_complete_pvefleet() {
    local -a found
    found=("${(@f)$(${(Q)~words[1]} --complete -- "${(j: :)words[1,CURRENT-1]} $PREFIX" 2>/dev/null)}")
    if [[ -z $found ]]; then
        _files
    elif [[ $found[1] == *= ]]; then
        compadd -S '' -a found
    else
        compadd -a found
    fi
}
(( $+functions[compdef] )) || { autoload -Uz compinit && compinit }
compdef _complete_pvefleet fab inv pvefleet
"""

_FISH = r"""# for ~/.config/fish/config.fish: pvefleet completion fish | source
function __complete_pvefleet
    set -l words (commandline --cut-at-cursor --current-process --tokenize)
    set -l found ($words[1] --complete -- (commandline --cut-at-cursor --current-process) 2>/dev/null)
    if set -q found[1]
        printf '%s\n' $found
    else
        __fish_complete_path (commandline --current-token)
    end
end
"""
_FISH_FAB = """\
# fish ships completions for Fabric 1 and loads them on first use: load them now, so that they can be erased
complete --do-complete 'fab --list-format=' >/dev/null
"""
_FISH_REGISTER = """\
for program in fab inv pvefleet
    complete --erase $program
    complete --command $program --no-files --arguments '(__complete_pvefleet)'
end
"""

_SCRIPTS = {"bash": _BASH, "fish": _FISH + _FISH_FAB + _FISH_REGISTER, "zsh": _ZSH}


@dataclass(frozen=True, slots=True)
class CompletionReport:
    """A shell completion script.

    Attributes:
        shell: the name of the shell.
        script: the lines of the script.
        exit_code: 0.
    """

    shell: str
    script: tuple[str, ...]
    exit_code: ExitCode = ExitCode.OK


def completion_script_for(shell: str) -> CompletionReport:
    """Return the completion script for *shell*."""
    if shell not in _SCRIPTS:
        raise UsageError(f"unsupported shell {shell!r}", hint=f"supported shells: {', '.join(_SCRIPTS)}")
    comment, *lines = _SCRIPTS[shell].splitlines()
    return CompletionReport(shell, (with_program_name(comment), *lines))


def packaged_script(shell: str) -> str:
    """Return the file that *shell* loads on demand from a system directory. It completes only ``pvefleet``."""
    script = _SCRIPTS[shell].partition("\n")[2].replace(_FISH_FAB, "").replace("fab inv pvefleet", "pvefleet")
    return f'#compdef pvefleet\n{script}_complete_pvefleet "$@"\n' if shell == "zsh" else script
