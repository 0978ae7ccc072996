# For k9s: copy to ~/.config/k9s/plugins.yaml, or add these to the plugins that you have there.
plugins:
  orchestr8-why:
    shortCut: Shift-W
    description: Why
    scopes: [pods]
    command: sh
    args: [-c, 'orchestr8 "$@"; echo "Enter goes back"; read _', -, why, $NAME, --namespace, $NAMESPACE, --context, $CONTEXT]
  orchestr8-whatif:
    shortCut: Shift-W
    description: What if drained
    scopes: [nodes]
    command: sh
    args: [-c, 'orchestr8 "$@"; echo "Enter goes back"; read _', -, whatif, drain, $NAME, --context, $CONTEXT]
  orchestr8-drain:
    shortCut: Shift-D
    description: Drain with progress
    scopes: [nodes]
    confirm: true
    dangerous: true
    command: sh
    args: [-c, 'orchestr8 "$@"; echo "Enter goes back"; read _', -, drain, $NAME, --context, $CONTEXT]
