# k9s plugins. Copy this file to ~/.config/k9s/plugins.yaml, or merge it into your existing one.
plugins:
  orchestr8-why:
    shortCut: Shift-W
    description: Why
    scopes: [pods]
    command: sh
    args: [-c, 'orchestr8 "$@"; echo "Press Enter to return"; read _', -, why, $NAME, --namespace, $NAMESPACE, --context, $CONTEXT]
  orchestr8-whatif:
    shortCut: Shift-W
    description: Simulate a drain
    scopes: [nodes]
    command: sh
    args: [-c, 'orchestr8 "$@"; echo "Press Enter to return"; read _', -, whatif, drain, $NAME, --context, $CONTEXT]
  orchestr8-drain:
    shortCut: Shift-D
    description: Drain with progress
    scopes: [nodes]
    confirm: true
    dangerous: true
    command: sh
    args: [-c, 'orchestr8 "$@"; echo "Press Enter to return"; read _', -, drain, $NAME, --context, $CONTEXT]
