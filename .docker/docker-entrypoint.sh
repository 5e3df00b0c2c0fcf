#!/bin/sh
# The image's entry point. It implements the conventions of Consul's image, which src/manual/containers.md lists.
# When started as root, it prepares the directories and runs itself again without root. It then becomes tini.
set -euf

data_dir=${CONSUL_DATA_DIR:-/consul/data}
config_dir=${CONSUL_CONFIG_DIR:-/consul/config}

main() {
  [ -z "${LICTOR_ARG_COUNT-}" ] || exec_saved_command "$LICTOR_ARG_COUNT"
  is_lictor_command "$@" || exec_with_init "$@"

  if [ "$(id -u)" = 0 ] && [ -z "${CONSUL_DISABLE_PERM_MGMT+set}" ]; then
    restart_without_root "$@"
  fi

  case ${1-} in
    consul | lictor) exec_with_init "$@" ;;
    agent) shift ;;
    *) exec_with_init lictor "$@" ;;
  esac

  # The caller's flags come last, so that they take precedence.
  if [ -z "${CONSUL_CLIENT-}" ] && [ -n "${CONSUL_CLIENT_INTERFACE-}" ]; then
    set -- -client "$(address_template "$CONSUL_CLIENT_INTERFACE")" "$@"
  fi
  if [ -z "${CONSUL_BIND-}" ] && [ -n "${CONSUL_BIND_INTERFACE-}" ]; then
    set -- -bind "$(address_template "$CONSUL_BIND_INTERFACE")" "$@"
  fi
  # shellcheck disable=SC2086 # Each variable may hold a flag and its value as two words.
  set -- ${CONSUL_BIND-} ${CONSUL_CLIENT-} "$@"

  if [ -n "${CONSUL_LOCAL_CONFIG-}" ] && ! write_local_config "$config_dir" 2>/dev/null; then
    # /dev/shm is writable for every user, also under --read-only.
    fallback_dir=$(mktemp -d /dev/shm/lictor.XXXXXX)
    write_local_config "$fallback_dir"
    set -- -config-dir "$fallback_dir" "$@"
  fi
  exec_with_init lictor agent -data-dir "$data_dir" -config-dir "$config_dir" "$@"
}

# Under `docker run --init` or `--pid host`, another process 1 reaps. `tini -s` would fail under qemu.
# tini's arguments stay in the host's process list, so the command and its secrets pass through the environment.
exec_with_init() {
  [ $$ = 1 ] || exec "$@"
  count=0
  for argument; do
    count=$((count + 1))
    export "LICTOR_ARG_$count=$argument"
  done
  export LICTOR_ARG_COUNT=$count
  exec tini -- "$0"
}

# Runs the command of COUNT words that `exec_with_init` has saved, without the variables that hold it.
exec_saved_command() {
  count=$1
  set --
  while [ $# -lt "$count" ]; do
    name=LICTOR_ARG_$(($# + 1))
    eval "set -- \"\$@\" \"\$$name\""
    unset "$name"
  done
  unset LICTOR_ARG_COUNT
  exec "$@"
}

# Succeeds unless the first argument names another program. lictor reports an unknown command itself.
is_lictor_command() {
  case ${1-} in
    '' | -* | agent | consul | lictor) ;;
    *) ! command -v "$1" >/dev/null || lictor "$1" -help >/dev/null 2>&1 ;;
  esac
}

restart_without_root() {
  uid=${CONSUL_UID:-100}
  gid=${CONSUL_GID:-1000}
  case "${1-} ${2-}" in
    'agent '* | 'consul agent' | 'lictor agent') own_directories ;;
  esac

  # Keep the groups of --group-add, but not root's. Mounting the engine's socket grants its group, which is 0 with
  # Docker Desktop and with rootless engines.
  groups=$gid
  for group in $(id -G); do
    [ "$group" = 0 ] || groups=$groups,$group
  done
  engine=${DOCKER_HOST-}
  for socket in "${engine#unix://}" /var/run/docker.sock /run/podman/podman.sock; do
    [ ! -S "$socket" ] || groups=$groups,$(stat -L -c %g "$socket")
  done

  set -- -- "$0" "$@"
  if [ -n "${CONSUL_ALLOW_PRIVILEGED_PORTS+set}" ]; then
    set -- --inh-caps +net_bind_service --ambient-caps +net_bind_service "$@"
  fi
  # The variable prevents an endless loop if CONSUL_UID is 0.
  export CONSUL_DISABLE_PERM_MGMT=1 HOME=/consul
  exec setpriv --reuid "$uid" --regid "$gid" --groups "$groups" "$@"
}

# Failures are ignored: a directory may be read-only, and the agent reports one that it cannot use. Configuration files
# keep their owner, because they are often mounted from the host.
own_directories() {
  {
    mkdir -p "$data_dir" "$config_dir" || true
    find -H "$data_dir" -xdev ! -user "$uid" -exec chown -h "$uid:$gid" {} + || true
    find -H "$config_dir" -maxdepth 0 ! -user "$uid" -exec chown "$uid:$gid" {} + || true
  } 2>/dev/null
}

# Prints a template for the first IPv4 address of INTERFACE. The agent exits with 1 if there is none.
address_template() {
  printf '{{ GetAllInterfaces | include "name" "^%s$" | include "type" "IPv4" | limit 1 | attr "address" }}' "$1"
}

# Replaces DIRECTORY/local.json. The file is private, because it may contain tokens and keys.
write_local_config() (
  umask 077
  rm -f "$1/local.json" && printf '%s\n' "$CONSUL_LOCAL_CONFIG" >"$1/local.json"
)

main "$@"
