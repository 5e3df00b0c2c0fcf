# Completion of lictor for bash. For this shell: eval "$(lictor completion bash)"
# For all: lictor completion bash > /etc/bash_completion.d/lictor
_lictor() {
    local offer words typed="" rest="${COMP_WORDS[COMP_CWORD]}"
    # Bash cuts words at `=` and `:`, and replaces only what is behind the last cut.
    read -ra words <<< "${COMP_LINE:0:COMP_POINT}"
    [[ "${COMP_LINE:0:COMP_POINT}" == *[[:space:]] ]] || { typed="${words[-1]}"; unset 'words[-1]'; }
    [[ "$rest" == [=:] ]] && rest=""
    COMPREPLY=()
    while IFS=$'\t' read -r offer _; do
        COMPREPLY+=("${offer#"${typed%"$rest"}"}")
    done < <("$1" complete -- "${words[@]:1}" "$typed" 2>/dev/null)
}
complete -o default -F _lictor lictor
