# Judges a run of xfstests. Its input is xfstests.md, the table of known failures, then check.log.
FNR == NR {
  if (/^\| [0-9, ]+ \|/)
    for (i = 2; $i != "|"; i++) listed["generic/" substr($i, 1, 3)]
  next
}
/^Ran:/ { ran += NF - 1 }
/^Not run:/ { ran -= NF - 2; skipped += NF - 2 }
/^Interrupted/ { bad = 1 }
/^Failures:/ {
  failed = NF - 1
  for (i = 2; i <= NF; i++)
    if (!($i in listed)) {
      print "xfstests: " $i " fails, and is not a known failure"
      bad = 1
    }
}
END {
  printf "xfstests: %d of %d pass, and %d more did not run\n", ran - failed, ran, skipped
  exit bad || !ran || failed > 0.2 * ran
}
