//! The scripts that `completion` prints.
//!
//! *Invariants.* A script executes only the tool itself, never other text from the command line. No
//! script needs an extra shell package.
//!
//! *Absent.* cobra's scripts. The PowerShell script does not call `__complete`, because Windows
//! PowerShell drops the empty argument that follows a space; it embeds all commands and flags
//! instead.

use std::fmt::Write as _;

use crate::command::{Args, Command, inherited, local, names};
use crate::flag::HELP;

/// The completion script for `shell`.
pub(super) fn script(root: &'static Command, shell: &[u8]) -> String {
    match shell {
        b"zsh" => ZSH.replace("TOOL", root.name),
        b"fish" => FISH.replace("TOOL", root.name),
        b"powershell" => powershell(root),
        _ => BASH.replace("TOOL", root.name),
    }
}

/// The Bash script. Bash splits words at `=` and `:`, which occur in flags and addresses. The
/// script joins the pieces for `__complete`, and completes only the last piece.
const BASH: &str = r#"# bash completion for TOOL
_TOOL() {
    local index last out directive word current="${COMP_WORDS[COMP_CWORD]}" words=()
    COMPREPLY=()
    for ((index = 1; index <= COMP_CWORD; index++)); do
        last=$((${#words[@]} - 1))
        if ((index > 1)) && [[ ${COMP_WORDS[index]} == [=:]* || ${COMP_WORDS[index-1]} == *[=:] ]]; then
            words[last]+="${COMP_WORDS[index]}"
        else
            words+=("${COMP_WORDS[index]}")
        fi
    done
    out=$(eval "${COMP_WORDS[0]}"' __completeNoDesc "${words[@]}"' 2>/dev/null) || return
    directive="${out##*:}"
    [[ $current == [=:] ]] && current=
    while IFS= read -r word; do
        [[ -n $word && $word == "$current"* ]] && COMPREPLY+=("$word")
    done <<< "${out%:*}"
    if ((directive & 4)); then
        compopt +o default 2>/dev/null
    fi
    return 0
}
complete -o default -F _TOOL TOOL
"#;

const ZSH: &str = r#"#compdef TOOL
# zsh completion for TOOL
_TOOL() {
    local out directive line
    local -a found
    out=$(${words[1]} __complete "${(@)words[2,CURRENT]}" 2>/dev/null) || return
    for line in "${(@f)out}"; do
        case "$line" in
            :*) directive="${line#:}" ;;
            *$'	'*) found+=("${${line%%$'	'*}//:/\:}:${line#*$'	'}") ;;
            ?*) found+=("${line//:/\:}") ;;
        esac
    done
    [[ "${words[CURRENT]}" == -*=* ]] && compset -P '*='
    if (( ${#found} )); then
        _describe 'completions' found
    elif (( ! (directive & 4) )); then
        _files
    fi
}
if [[ "${funcstack[1]}" == _TOOL ]]; then
    _TOOL "$@"
else
    compdef _TOOL TOOL
fi
"#;

const FISH: &str = r#"# fish completion for TOOL
function __TOOL_complete
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -l out ($words[1] __complete $words[2..] "$current" 2>/dev/null)
    or return
    # The value of a flag is completed together with its name.
    set -l before (string match -r -- '^-[^=]*=' $current)
    set -l directive (string sub -s 2 -- $out[-1])
    set -e out[-1]
    if test (count $out) -gt 0
        for line in $out
            printf '%s%s
' "$before" $line
        end
    else if test "$directive" = 0
        __fish_complete_path "$current"
    end
end
complete -c TOOL -e
complete -c TOOL -f -a '(__TOOL_complete)'
"#;

/// Appends the rows of the PowerShell table for the last command of `path` and for all its
/// subcommands. A row has a path of commands, and the words that may follow it.
fn add_rows(path: &[&'static Command], out: &mut String) {
    let command = path[path.len() - 1];
    let children = command.commands.iter().filter(|child| !child.hidden);
    let mut words: Vec<String> = match command.args {
        Args::OneOf(words) => words.iter().map(|word| format!("'{word}'")).collect(),
        _ => children.clone().map(|child| format!("'{}'", child.name)).collect(),
    };
    for flag in local(path).into_iter().chain(inherited(path)).chain([&HELP]) {
        words.extend(flag.short.map(|short| format!("'-{short}'")));
        words.push(format!("'--{}'", flag.name));
    }
    let _ = writeln!(out, "        '{}' = @({})", names(path).join(" "), words.join(", "));
    for child in children {
        add_rows(&[path, &[*child]].concat(), out);
    }
}

fn powershell(root: &'static Command) -> String {
    let name = root.name;
    let mut out = format!(
        "Register-ArgumentCompleter -Native -CommandName '{name}' -ScriptBlock {{\n    \
         param($wordToComplete, $commandAst, $cursorPosition)\n    $words = @{{\n"
    );
    add_rows(&[root], &mut out);
    let _ = write!(
        out,
        "    }}\n    $at = '{name}'\n    \
         foreach ($element in $commandAst.CommandElements | Select-Object -Skip 1) {{\n        \
         if ($words.ContainsKey(\"$at $element\")) {{ $at = \"$at $element\" }}\n    }}\n    \
         $words[$at] | Where-Object {{ $_ -like \"$wordToComplete*\" }} | ForEach-Object {{\n        \
         [System.Management.Automation.CompletionResult]::new($_, $_, 'ParameterValue', $_)\n    \
         }}\n}}\n"
    );
    out
}
