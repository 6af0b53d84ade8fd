# Types "$1" and a tab into an interactive zsh, and prints the resulting command line.
zmodload zsh/zpty
zpty shell zsh -f -i
zpty -w shell 'autoload -U compinit; compinit -u -D; source <(skiff completion zsh); bindkey -e'
zpty -w shell 'show() { zle complete-word; print -r -- "$BUFFER" >$HOME/line; print DO""NE }'
zpty -w shell 'zle -N show; bindkey "^I" show; print REA""DY'
zpty -r shell output '*READY*'
zpty -w -n shell "$1"$'\t'
zpty -r shell output '*DONE*'
zpty -d shell
cat $HOME/line
