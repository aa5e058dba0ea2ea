"""What a shell reads to complete our commands: it asks the program itself, with the line up to the cursor.

It does for any ``fab`` and ``inv``: in another project's folder Invoke answers.
"""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.errors import ExitCode, UsageError

_BASH = r"""# for ~/.bashrc: source <(fab completion bash)
_complete_pvefleet() {
    local line=${COMP_LINE:0:COMP_POINT} word one
    word=${line##*[[:space:]]}
    COMPREPLY=()
    while IFS= read -r one; do
        # bash breaks words at @ and =, and a reply stands for the last piece alone
        [[ $one != "$word"* ]] || COMPREPLY+=("${one#"${word%"$2"}"}")
    done < <("${1/#\~/$HOME}" --complete -- "$line" 2>/dev/null)
    [[ ${COMPREPLY[0]} != *= ]] || compopt -o nospace
}
complete -o default -F _complete_pvefleet fab inv pvefleet
"""

_ZSH = r"""# for ~/.zshrc: source <(fab completion zsh)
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

_FISH = r"""# for ~/.config/fish/config.fish: fab completion fish | source
function __complete_pvefleet
    set -l words (commandline --cut-at-cursor --current-process --tokenize)
    set -l found ($words[1] --complete -- (commandline --cut-at-cursor --current-process) 2>/dev/null)
    if set -q found[1]
        printf '%s\n' $found
    else
        __fish_complete_path (commandline --current-token)
    end
end
# fish brings some for a fab of long ago, and loads them at the first use: have that behind us, to erase them
complete --do-complete 'fab --list-format=' >/dev/null
for program in fab inv pvefleet
    complete --erase $program
    complete --command $program --no-files --arguments '(__complete_pvefleet)'
end
"""

_SCRIPTS = {"bash": _BASH, "fish": _FISH, "zsh": _ZSH}


@dataclass(frozen=True, slots=True)
class CompletionReport:
    """What a shell has to read, so that it completes our commands.

    Attributes:
        shell: which one.
        script: the lines.
        exit_code: 0.
    """

    shell: str
    script: tuple[str, ...]
    exit_code: ExitCode = ExitCode.OK


def completion_for(shell: str) -> CompletionReport:
    """Return what *shell* has to read."""
    if shell not in _SCRIPTS:
        raise UsageError(f"there is no completion for {shell}", hint=f"there is for {', '.join(_SCRIPTS)}")
    return CompletionReport(shell, tuple(_SCRIPTS[shell].splitlines()))
