"""What the directories of earlier releases need. Only parsers, and the code that opens a directory, import it."""
