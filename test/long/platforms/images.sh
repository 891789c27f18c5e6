# shellcheck shell=bash
# Each target of the Dockerfile builds with buildah, on substitutes for its base, and publishes an event.
#
# needs: root

exec test/platforms/images-on-stand-ins
