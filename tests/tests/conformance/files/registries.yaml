# Makes the tests use the images that the nodes have imported.
dockerLibraryRegistry: localhost
e2eRegistry: localhost
promoterE2eRegistry: localhost
buildImageRegistry: localhost
gcRegistry: localhost
