#!/bin/sh
# JSON output needs RUSTC_BOOTSTRAP. Cargo must not see that variable: build scripts watch it, so most dependencies would be
# compiled again.
exec env RUSTC_BOOTSTRAP=1 rustdoc "$@"
