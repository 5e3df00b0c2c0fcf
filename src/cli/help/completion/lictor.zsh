#compdef lictor
# Completion of lictor for zsh. For this shell: eval "$(lictor completion zsh)"
# For all: lictor completion zsh > /usr/share/zsh/site-functions/_lictor
_lictor() {
    local -a lines offers shown
    lines=("${(@f)$(${words[1]} complete -- "${(@)words[2,CURRENT]}" 2>/dev/null)}")
    lines=(${lines:#})
    if (( ! $#lines )); then
        _files
        return
    fi
    offers=("${(@)lines%%$'\t'*}")
    shown=("${(@)lines/$'\t'/  }")
    compadd -l -d shown -a offers
}
if [[ "$funcstack[1]" == _lictor ]]; then
    _lictor "$@"
else
    compdef _lictor lictor
fi
