# Differences from the reference server, each with a regular expression on the report of a case.
