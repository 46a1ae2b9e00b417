"""Operations on whole runs: where they are now, and replays with all that followed."""
