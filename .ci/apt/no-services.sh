#!/usr/bin/env bash
# Takes the place of the tools with which a package's script enables and starts services. The links in `tools` name them.
#
# A new service is recorded as disabled, so that an update of its package does not enable it either.
set -euo pipefail

tool=${0##*/}
PATH=${PATH//"${0%/*}:"/}

case $tool in
    deb-systemd-invoke | invoke-rc.d | pg_createcluster) exit 0 ;;
    # The link makes a script believe that the machine has systemd.
    systemctl) command -v systemctl >/dev/null || exit 0 ;;
esac

# apt may update a package that was installed before. Its services stay as their administrator has set them.
package=${DPKG_MAINTSCRIPT_PACKAGE:-}
if [[ -z $package || -n $(dpkg-query --show --showformat "\${Config-Version}" "$package") ]]; then
    exec "$tool" "$@"
fi

arguments=()
for word; do
    case $tool:$word in
        deb-systemd-helper:enable) word=update-state ;;
        update-rc.d:defaults) word=defaults-disabled ;;
        systemctl:enable | systemctl:preset | systemctl:preset-all) exit 0 ;;
    esac
    arguments+=("$word")
done
exec "$tool" "${arguments[@]}"
