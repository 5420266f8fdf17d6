#!/bin/sh
# Runs rustdoc for the crates in $ONLY_CRATES, and skips the others. Its JSON needs RUSTC_BOOTSTRAP. Cargo must not see that variable:
# build scripts watch it, so most dependencies would be compiled again.
for crate in $ONLY_CRATES; do
  case " $* " in
    *" --crate-name $crate "*) exec env RUSTC_BOOTSTRAP=1 rustdoc "$@" ;;
  esac
done
