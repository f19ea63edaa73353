"""The migrations of the app `quorate.django`."""
