"""`quorate codegen`: describes the handlers of a program for other languages."""
