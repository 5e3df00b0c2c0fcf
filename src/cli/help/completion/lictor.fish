# Completion of lictor for fish. For this shell: lictor completion fish | source
# For all: lictor completion fish > /usr/share/fish/vendor_completions.d/lictor.fish
function __lictor_offers
    set -l words (commandline -opc) (commandline -ct)
    $words[1] complete -- $words[2..-1] 2>/dev/null
end
complete -c lictor -f -n 'count (__lictor_offers) >/dev/null' -a '(__lictor_offers)'
